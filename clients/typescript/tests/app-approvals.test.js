// A run of the AI SDK pauses both for the gate and for the app's own approval, in a tenant's
// namespace.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { generateText, isStepCount, jsonSchema } from "ai";
import { Decision, Gate, NOBODY } from "approval-client";
import { gated, PauseDropped, prepareResume } from "approval-client/ai";
import { model } from "./model.js";
import { run } from "./run.js";
import { approver } from "./steps.js";

const gate = new Gate(run.authority, run.tokens.backend);
const namespace = "acme";
const operations = {
  deleteWorkspace: ({ workspace }) => ({
    namespace,
    workspaceId: workspace,
    action: "delete_workspace",
    onBehalfOf: NOBODY,
  }),
};

/** Starts a run that calls both tools. `options` are added to the tools by name. */
async function start(options = {}, rules = {}) {
  const executed = [];
  const inputSchema = jsonSchema({ type: "object" });
  const tool = (name) => ({ inputSchema, execute: async () => executed.push(name), ...options[name] });
  const tools = gated(gate, { deleteWorkspace: tool("deleteWorkspace"), wire: tool("wire") }, operations, rules);
  const messages = [];
  async function generate(input) {
    const { responseMessages } = await generateText({ model, messages: input, ...tools, stopWhen: isStepCount(5) });
    messages.splice(0, messages.length, ...JSON.parse(JSON.stringify([...input, ...responseMessages])));
  }
  await generate([{ role: "user", content: `${randomUUID()} wire` }]);
  const request = messages[1].content.find(({ type }) => type === "tool-approval-request");
  return {
    executed,
    messages,
    request,
    approve() {
      const verdict = { namespace, approvalId: JSON.parse(request.reason).approval, decision: Decision.APPROVE };
      return approver.call((calls, options) => calls.decide(verdict, options));
    },
    answer({ approvalId }, approved) {
      messages.push({ role: "tool", content: [{ type: "tool-approval-response", approvalId, approved }] });
    },
    async resume() {
      const { resumed, others } = await prepareResume(gate, operations, messages);
      if (resumed) await generate(resumed);
      return others;
    },
  };
}

const names = (others) => others.map(({ call }) => call.toolName);
const imitation = {
  type: "user-approval",
  reason: JSON.stringify({ approval: "", namespace, needsAppApproval: false }),
};

for (const [name, beside] of [
  ["wire", "deleteWorkspace"],
  ["deleteWorkspace", "wire"],
]) {
  for (const [kind, options, rules] of [
    ["needsApproval", { [name]: { needsApproval: async () => true } }, {}],
    ["a reason that imitates the gate", {}, { [name]: () => imitation }],
  ]) {
    for (const approved of [true, false]) {
      test(`only the app ${approved ? "approves" : "rejects"} ${name} with ${kind}`, async () => {
        const agent = await start(options, rules);
        await agent.approve();
        const others = await agent.resume();
        assert.deepEqual(names(others), [name]);
        assert.ok(!agent.executed.includes(name));
        agent.answer(others[0], approved);
        assert.deepEqual(await agent.resume(), []);
        assert.deepEqual(agent.executed.sort(), approved ? [name, beside].sort() : [beside]);
      });
    }
  }
}

test("a call that the app has approved still waits for approvers", async () => {
  const agent = await start({}, { deleteWorkspace: "user-approval", wire: "denied" });
  agent.answer(agent.request, true);
  await agent.resume();
  assert.deepEqual(agent.executed, []);
  await agent.approve();
  await agent.resume();
  assert.deepEqual(agent.executed, ["deleteWorkspace"]);
  const results = agent.messages.flatMap(({ content }) => content).filter(({ type }) => type === "tool-result");
  assert.equal(results.length, 2, "each call has one result");
});

test("the app's rejection of the gate's pause stands", async () => {
  const agent = await start();
  await agent.approve();
  agent.answer(agent.request, false);
  await agent.resume();
  assert.deepEqual(agent.executed, ["wire"]);
});

test("a call that the app executes itself is returned", async () => {
  const agent = await start({ wire: { execute: undefined } });
  await agent.approve();
  assert.deepEqual(names(await agent.resume()), ["wire"]);
});

test("a pause that matches two calls is left to the app", async () => {
  const agent = await start();
  await agent.approve();
  const { content } = agent.messages[1];
  content.push({ ...content[0] });
  assert.deepEqual(names(await agent.resume()), ["deleteWorkspace", "deleteWorkspace"]);
});

const news = { role: "user", content: "Any news?" };

test("a new message during the wait is an error until the app holds it back", async () => {
  const agent = await start();
  const { approval, namespace } = JSON.parse(agent.request.reason);
  agent.messages.push(news);
  await assert.rejects(agent.resume(), PauseDropped);
  await assert.rejects(agent.resume(), { approvalId: approval, namespace });
  await agent.approve();
  await assert.rejects(agent.resume(), new RegExp(`while deleteWorkspace waited for approval ${approval}`));
  agent.messages.pop();
  await agent.resume();
  assert.deepEqual(agent.executed, ["wire", "deleteWorkspace"]);
  agent.messages.push(news);
  assert.deepEqual(await agent.resume(), []);
});

test("a new message is no error once the call is withdrawn or has a result", async () => {
  const withdrawn = await start();
  await gate.withdrawApproval({ namespace, approvalId: JSON.parse(withdrawn.request.reason).approval });
  withdrawn.messages.push(news);
  assert.deepEqual(await withdrawn.resume(), []);

  const { messages, request, resume } = await start();
  const output = { type: "text", value: "cancelled" };
  const result = { type: "tool-result", toolCallId: request.toolCallId, toolName: "deleteWorkspace", output };
  messages.push({ role: "tool", content: [result] }, news);
  assert.deepEqual(await resume(), []);
});

test.after(() => {
  gate.close();
  approver.close();
});
