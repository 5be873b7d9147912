// Tests AI SDK tools with a scripted model against the real server.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { generateText, isStepCount, jsonSchema, tool } from "ai";
import { Decision, Gate, NOBODY, OperationResult } from "approval-client";
import { gated, prepareResume } from "approval-client/ai";
import { z } from "zod";
import { run } from "./run.js";

const gate = new Gate(run.authority, run.tokens.backend);
const approver = new Gate(run.authority, run.tokens.approver);
const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } };

/** Calls both tools for each message of the user, with the same ids. Then repeats their results. */
const model = {
  specificationVersion: "v4",
  provider: "scripted",
  modelId: "scripted",
  supportedUrls: {},
  async doGenerate({ prompt }) {
    const results = prompt.flatMap(({ role, content }) => (role === "tool" ? content : []));
    const said = (content, unified) => ({ content, finishReason: { unified }, usage, warnings: [] });
    if (prompt.at(-1).role === "tool") {
      return said([{ type: "text", text: results.map(({ output }) => output.value).join("\n") }], "stop");
    }
    const input = JSON.stringify({ workspace: prompt[0].content[0].text });
    const calls = ["remove", "other"].map((toolName) => ({ type: "tool-call", toolCallId: toolName, toolName, input }));
    return said(calls, "tool-calls");
  },
};

for (const decision of [Decision.APPROVE, Decision.DENY]) {
  test(`a paused tool resumes after the decision ${decision}`, async () => {
    const executed = [];
    const workspace = `ai-${randomUUID()}`;
    const inputSchema = jsonSchema({ type: "object", properties: { workspace: { type: "string" } } });
    const execute = (name) => async (input) => {
      executed.push(name);
      return `${name} ${input.workspace}`;
    };
    const tools = {
      remove: tool({ inputSchema, execute: execute("remove") }),
      other: tool({ inputSchema, execute: execute("other") }),
    };
    const operation = { action: "delete_workspace", onBehalfOf: NOBODY, context: undefined };
    const operations = { remove: (input) => ({ workspaceId: input.workspace, ...operation }) };
    const ask = (messages) =>
      generateText({ model, messages, ...gated(gate, tools, operations), stopWhen: isStepCount(5) });

    const prompt = [{ role: "user", content: workspace }];
    const paused = await ask(prompt);
    const requestOf = ({ content }) => content.find((part) => part.type === "tool-approval-request");
    const { approvalId, reason } = requestOf(paused);
    const pause = JSON.parse(reason);
    const { approval } = await approver.call((approvals, options) =>
      approvals.getApproval({ approvalId: pause.approval }, options),
    );
    assert.deepEqual(approval.context, { workspace }, "approvers see the input");
    assert.deepEqual(executed, ["other"], "the other tool does not wait");

    // What another process would read.
    const stored = JSON.parse(JSON.stringify([...prompt, ...paused.response.messages]));
    const approved = { type: "tool-approval-response", approvalId, approved: true };
    const goOn = async () => (await ask([...stored, { role: "tool", content: [approved] }])).text;
    assert.match(await goOn(), /is pending/, "too early");
    await approver.call((approvals, options) =>
      approvals.decide({ approvalId: pause.approval, decision, reason: "as discussed" }, options),
    );
    const ended = [await goOn(), await goOn()];
    if (decision === Decision.APPROVE) {
      assert.match(ended[0], new RegExp(`^remove ${workspace}$`, "m"));
      assert.match(ended[1], /was not executed again/);
      assert.deepEqual(executed, ["other", "remove"]);
      const done = {
        type: "tool-result",
        toolCallId: "remove",
        toolName: "remove",
        output: { type: "text", value: "done" },
      };
      const again = await ask([...stored, { role: "tool", content: [approved, done] }, ...prompt]);
      assert.notEqual(requestOf(again).reason ?? reason, reason, "another call needs another approval");
    } else {
      for (const text of ended) assert.match(text, /as discussed/);
      assert.deepEqual(executed, ["other"]);
    }
  });
}

/** Approves a call. Returns functions that execute it, and that read its reported result. */
async function approvedCall(input, context, execute) {
  const operation = { workspaceId: randomUUID(), action: "delete_workspace", onBehalfOf: NOBODY, context };
  const { approval } = await gate.prepareApproval({ ...operation, context: context ?? input });
  await approver.decide(approval, "approve");
  const remove = tool({ inputSchema: jsonSchema({}), execute });
  const { tools } = gated(gate, { remove }, { remove: () => operation });
  return {
    execute: () => tools.remove.execute(input, { messages: [], toolCallId: "c" }),
    result: async () => (await approver.getApproval({ approvalId: approval.id })).result,
  };
}

test("a tool does not run if its input changes during the wait", async () => {
  for (const [input, context, change] of [
    [{ a: { b: { paths: ["old"] } } }, undefined, ({ a }) => a.b.paths.push("new")],
    [{ before: new Date(0) }, {}, ({ before }) => before.setTime(1)],
    [{ data: Buffer.alloc(1000) }, {}, ({ data }) => data.fill(1, 999)],
    [{}, { selection: ["old"] }, (_, { selection }) => selection.push("new")],
  ]) {
    const call = await approvedCall(input, context, () => assert.fail("nobody approved this input"));
    const waiting = call.execute();
    change(input, context);
    await assert.rejects(waiting, /Not executed: the arguments changed/);
    assert.equal(await call.result(), OperationResult.FAILED);
  }
});

test("an MCP result with isError is reported as unknown", async () => {
  for (const isError of [true, false]) {
    const output = { content: [], isError };
    const call = await approvedCall({ before: new Date(0) }, {}, () => output);
    assert.equal(await call.execute(), output);
    assert.equal(await call.result(), isError ? OperationResult.UNKNOWN : OperationResult.SUCCEEDED);
  }
});

/** Pauses a call whose input is a date, approves it, and resumes from JSON. Returns the dates that ran. */
async function resumeWithDate(schema, context) {
  const executed = [];
  // The model passes the user's message as `workspace`.
  const inputSchema = z.object({ workspace: schema });
  const remove = tool({ inputSchema, execute: ({ workspace }) => executed.push(new Date(workspace)) });
  const other = tool({ inputSchema: jsonSchema({}), execute: () => "" });
  const operation = { workspaceId: randomUUID(), action: "delete_workspace", onBehalfOf: NOBODY, context };
  const operations = { remove: () => operation };
  const tools = gated(gate, { remove, other }, operations);

  const prompt = [{ role: "user", content: new Date(0).toISOString() }];
  const paused = await generateText({ model, messages: prompt, ...tools });
  const { reason } = paused.content.find((part) => part.type === "tool-approval-request");
  await approver.decide(await approver.getApproval({ approvalId: JSON.parse(reason).approval }), "approve");
  const stored = JSON.parse(JSON.stringify([...prompt, ...paused.responseMessages]));
  const { resumed } = await prepareResume(gate, operations, stored);
  await generateText({ model, messages: resumed, ...tools });
  return executed;
}

test("a stored call runs only if its date is converted in execute, and not in the schema", async () => {
  assert.deepEqual(await resumeWithDate(z.iso.datetime()), [new Date(0)]);
  const converting = z.iso.datetime().transform((text) => new Date(text));
  assert.deepEqual(await resumeWithDate(converting, { before: "1970" }), []);
});

test("an unknown tool name is rejected", () => {
  const remove = tool({ inputSchema: jsonSchema({}), execute: () => assert.fail("nobody was asked") });
  assert.throws(() => gated(gate, { remove }, { removes: assert.fail }), /removes is not a tool/);
});

test.after(() => {
  gate.close();
  approver.close();
});
