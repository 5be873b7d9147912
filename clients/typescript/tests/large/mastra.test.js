// The README's Mastra snippet runs verbatim.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { createTool } from "@mastra/core/tools";
import { Decision, OperationResult } from "approval-client";
import { z } from "zod";
import { approver, cancel, decide, results, step } from "../steps.js";

test("parallel calls are decided separately and survive restarts", async () => {
  const [first, second, denied] = [randomUUID(), randomUUID(), randomUUID()];
  const [both, other] = step("mastra", "start", `${first} ${second}`, denied).map(({ runId }) => runId);
  assert.deepEqual(
    await results(first, second),
    [[OperationResult.UNSPECIFIED], []],
    "Mastra makes one call after the other",
  );
  await decide(first);
  await decide(denied, Decision.DENY);
  const [again, early, refused] = step("mastra", "resume", both, both, other);
  assert.deepEqual([again.finishReason, early.finishReason], ["suspended", "suspended"]);
  assert.match(refused.text, /was denied: as discussed/);
  assert.deepEqual(await results(first, second), [[OperationResult.SUCCEEDED], [OperationResult.UNSPECIFIED]]);
  await decide(second);
  const [ended] = step("mastra", "resume", both);
  assert.deepEqual(JSON.parse(ended.text), [`deleted ${first}`, `deleted ${second}`]);
  assert.deepEqual(await results(first, second), [[OperationResult.SUCCEEDED], [OperationResult.SUCCEEDED]]);
});

test("a cancelled call does not block the next one", async () => {
  const [cancelled, next] = [randomUUID(), randomUUID()];
  const [{ runId }] = step("mastra", "start", `${cancelled} ${next}`);
  await cancel(cancelled);
  assert.equal(step("mastra", "resume", runId)[0].finishReason, "suspended");
  await decide(next);
  const [messageForModel, done] = JSON.parse(step("mastra", "resume", runId)[0].text);
  assert.match(messageForModel, /was cancelled, because it was stopped/);
  assert.equal(done, `deleted ${next}`);
  assert.deepEqual(await results(cancelled, next), [[OperationResult.UNSPECIFIED], [OperationResult.SUCCEEDED]]);
});

test("the app's rejection of the gate's pause stands", async () => {
  const { agent, start } = await import("../../snippets/mastra.mjs");
  const workspace = randomUUID();
  const { runId } = await start(workspace);
  await decide(workspace);
  await agent.declineToolCallGenerate({ runId });
  assert.deepEqual(await results(workspace), [[OperationResult.UNSPECIFIED]]);
});

test("only the app answers its own pauses", async () => {
  const { agent, start, resume } = await import("../../snippets/mastra.mjs");
  const tools = await agent.listTools();
  const waiting = async (runId) => (await resume(runId)).others.map(({ toolName }) => toolName);

  for (const requireApproval of [true, false]) {
    let executions = 0;
    tools.wire = createTool({
      id: "wire",
      description: "Wires money",
      inputSchema: z.object({ workspace: z.string() }),
      suspendSchema: z.object({ approval: z.string(), namespace: z.string() }),
      requireApproval,
      execute: async (_, { agent }) =>
        requireApproval || agent.resumeData ? ++executions : agent.suspend({ approval: "a1", namespace: "default" }),
    });
    agent.__setTools(tools);
    const workspace = randomUUID();
    const { runId } = await start(`${workspace} wire`);
    await decide(workspace);
    await resume(runId);
    assert.deepEqual(await results(workspace), [[OperationResult.SUCCEEDED]]);
    assert.deepEqual([await waiting(runId), await waiting(runId), executions], [["wire"], ["wire"], 0]);
    await agent.approveToolCallGenerate({ runId });
    assert.equal(executions, 1);
  }

  tools.deleteWorkspace.requireApproval = true;
  const [approved, rejected] = [randomUUID(), randomUUID()];
  for (const workspace of [approved, rejected]) {
    const { runId } = await start(workspace);
    assert.deepEqual(await waiting(runId), ["deleteWorkspace"]);
    if (workspace === approved) {
      await agent.approveToolCallGenerate({ runId });
      await decide(workspace);
    } else {
      await agent.declineToolCallGenerate({ runId });
    }
    assert.deepEqual(await waiting(runId), []);
  }
  assert.deepEqual(await results(approved, rejected), [[OperationResult.SUCCEEDED], []]);
});

test.after(() => approver.close());
