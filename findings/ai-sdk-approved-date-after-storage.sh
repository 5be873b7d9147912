#!/usr/bin/env bash
# ai 7.1.5, the AI SDK, pauses for the approval of a tool whose schema turns a string into a Date.
# The app stores the messages as JSON, a person approves, and the run resumes.
# One would expect the tool to run, because the stored string is valid and gives the same Date.
# Instead the SDK refuses the approved call, although it runs if the messages stay in memory.
# Seen on 2027-01-01, with Node.js 22 or newer: 1 run from memory, and 0 from JSON.
# This hurts apps that resume in another process, and a test that keeps the messages does not show it.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund ai@7.1.5 zod@4.6.7

cat >archive.mjs <<'JS'
import { generateText, tool } from "ai";
import { MockLanguageModelV4 } from "ai/test";
import { z } from "zod";

const answering = (part, unified) => new MockLanguageModelV4({
  doGenerate: { content: [part], finishReason: { unified }, usage: { inputTokens: {}, outputTokens: {} }, warnings: [] },
});

async function countRuns(store) {
  let runs = 0;
  const inputSchema = z.object({ before: z.iso.datetime().transform((text) => new Date(text)) });
  const tools = { archive: tool({ inputSchema, needsApproval: true, execute: () => ++runs }) };
  const call = { type: "tool-call", toolCallId: "1", toolName: "archive", input: '{"before":"2026-01-01T00:00:00.000Z"}' };
  const messages = [{ role: "user", content: "Archive the old orders" }];
  const paused = await generateText({ model: answering(call, "tool-calls"), tools, messages });

  const { approvalId } = paused.content.find((part) => part.type === "tool-approval-request");
  const answer = { type: "tool-approval-response", approvalId, approved: true };
  messages.push(...store(paused.responseMessages), { role: "tool", content: [answer] });
  await generateText({ model: answering({ type: "text", text: "done" }, "stop"), tools, messages });
  return runs;
}

console.log("from memory:", await countRuns((messages) => messages));
console.log("from JSON:", await countRuns((messages) => JSON.parse(JSON.stringify(messages))));
JS

got=$(node archive.mjs)
want='from memory: 1
from JSON: 0'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
