// The methods and errors that the scenario does not reach.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ApprovalService, ApprovalState, Gate, WorkspaceService } from "approval-client";
import { run } from "./run.js";

const backend = new Gate(run.authority, run.tokens.backend);
const approver = new Gate(run.authority, run.tokens.approver);

test("every RPC has a method", () => {
  const renamed = { requireApproval: "require", watchApprovals: "subscribe" };
  for (const { localName } of [...ApprovalService.methods, ...WorkspaceService.methods]) {
    assert.equal(typeof backend[renamed[localName] ?? localName], "function", localName);
  }
});

test("an approver revokes, lifts a denial, stops and resumes", async () => {
  const workspaceId = "methods";
  const reason = "a test";
  const operation = { workspaceId, action: "delete_workspace", onBehalfOf: "sam" };
  const request = async () => (await backend.prepareApproval(operation)).approval;
  const approved = await approver.decide(await request(), "approve");
  assert.equal((await approver.revokeApproval({ approvalId: approved.id, reason })).state, ApprovalState.REVOKED);
  const denied = await approver.decide(await request(), "deny", { reason });
  await approver.liftDenial({ approvalId: denied.id, reason });
  await approver.decide(await request(), "deny", { reason, allowRetry: true });
  assert.equal((await request()).state, ApprovalState.PENDING);

  const firstPage = await approver.stop({ workspaceId, requester: "kim", reason });
  const { stop } = await approver.stop({ workspaceId, reason });
  const isStopped = async () => (await approver.listStops({ pageSize: 1 }).toArray()).some(({ id }) => id === stop.id);
  assert.ok(await isStopped());
  await approver.resume({ stopId: stop.id, reason });
  assert.ok(!(await isStopped()));
  await approver.resume({ stopId: firstPage.stop.id, reason });
  assert.ok((await approver.getPolicy()).actions.some(({ action }) => action === operation.action));
});

test("a verdict has the last run that was shown, and fetches nothing", async () => {
  const gate = new Gate(run.endpoints.gone);
  gate.call = (call) => call({ decide: async (request) => ({ approval: request }) });
  for (const run of [{ lastRunId: "r1" }, { series: { lastRun: { id: "r1" } } }]) {
    const sent = await gate.decide({ id: "a1", requestHash: "h1", ...run }, "approve");
    assert.deepEqual([sent.approvalId, sent.requestHash, sent.lastRunId], ["a1", "h1", "r1"]);
  }
});

test("a token that is too large is no outage", async () => {
  const gate = backend.withToken("t".repeat(20_000));
  await assert.rejects(gate.getStatus(), { name: "Refused", message: /431/ });
  await assert.rejects(gate.subscribe({})[Symbol.asyncIterator]().next(), { name: "SubscriptionError" });
});

test("closing a gate ends its calls", async () => {
  const gate = new Gate(run.endpoints.silent, undefined, { deadline: 3600 });
  const call = gate.getStatus();
  gate.close();
  await assert.rejects(call, { name: "Unavailable", message: "the gate is closed" });
  await assert.rejects(gate.getStatus(), { name: "Unavailable", message: "the gate is closed" });
});
