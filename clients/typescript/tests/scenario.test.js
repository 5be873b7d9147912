// One scenario for the fake and the real server. See ../../conformance/README.md.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { ApprovalState, Gate, Pending, ROOT } from "approval-client";
import { FakeGate } from "approval-client/testing";
import { run } from "./run.js";

async function scenario(backend, approver, admin) {
  const namespace = "acme";
  const [a, b, w] = ["scenario-a", "scenario-b", "scenario-w"];
  const operation = { namespace, workspaceId: w, action: "delete_workspace", onBehalfOf: "sam" };
  const put = (id, parentId, fields) => admin.putWorkspace({ namespace, id, parentId, ...fields });
  const tree = async () => {
    const all = await admin.listWorkspaces({ namespace, pageSize: 1 }).toArray();
    return all.map(({ id }) => id).filter((id) => id.startsWith("scenario-"));
  };
  const state = async ({ id }) => ApprovalState[(await approver.getApproval({ namespace, approvalId: id })).state];
  const request = async (changes) => {
    const error = await backend.require({ ...operation, ...changes }).catch((error) => error);
    assert.ok(error instanceof Pending, error);
    return error.approval;
  };

  await put(a, ROOT);
  await put(b, ROOT);
  await put(w, a);
  const filtered = await admin.listWorkspaces({ namespace, workspaceIds: [w, "unknown"] }).toArray();
  assert.equal(filtered.map(({ id }) => id).join(), w);
  for (const empty of ["", undefined, null]) await assert.rejects(put(w, empty), { name: "InvalidOperation" });
  await assert.rejects(put(w, "unknown"), { name: "Refused", reason: "PARENT_NOT_FOUND" });
  await assert.rejects(put(a, w), { name: "InvalidOperation", reason: "WORKSPACE_CYCLE" });
  assert.deepEqual(await tree(), [a, b, w]);

  const { id: approvalId } = await request();
  await assert.rejects(approver.getApproval({ approvalId }), { reason: "APPROVAL_NOT_FOUND" });
  await backend.withdrawApproval({ namespace, approvalId });
  await assert.rejects(backend.require(operation, { approvalId }), { name: "Closed", state: "WITHDRAWN" });

  const moved = await request();
  const renamed = await put(w, a, { displayName: `a\t${"b".repeat(200)}` });
  assert.equal(renamed.displayName, `a ${"b".repeat(197)}…`);
  assert.equal(await state(moved), "PENDING");
  await put(w, b);
  await assert.rejects(approver.decide(moved, "approve"), { reason: "NOT_PENDING", state: "CANCELLED" });
  await assert.rejects(backend.require(operation, { approvalId: moved.id }), { cancellationCause: "WORKSPACE_MOVED" });

  const shown = await request();
  const approve = (requestHash) => approver.decide({ namespace, id: shown.id, requestHash }, "approve");
  for (const empty of ["", undefined, []]) await assert.rejects(approve(empty), { name: "InvalidOperation" });
  await assert.rejects(approve("0".repeat(64)), { reason: "HASH_MISMATCH" });
  await approve(shown.requestHash);
  const options = { approvalId: shown.id, idempotencyKey: randomUUID() };
  assert.equal((await backend.require(operation, options)).replayed, false);
  const permit = await backend.require(operation, options);
  assert.equal(permit.replayed, true);
  await permit.run(() => assert.rejects(permit.run(assert.fail), { name: "Closed" }));
  await assert.rejects(permit.run(assert.fail), { name: "Closed" });
  await assert.rejects(backend.require(operation, options), { reason: "IDEMPOTENCY_KEY_SPENT" });

  await approver.decide(await request(), "deny", { reason: "not now" });
  await assert.rejects(backend.require(operation), { name: "Denied", reason: "not now" });
  const history = approver.listApprovals({ namespace, workspaceIds: [b], includeDescendants: true, pageSize: 1 });
  const states = (await history.toArray()).map(({ state }) => ApprovalState[state]);
  assert.deepEqual(states, ["DENIED", "CONSUMED", "CANCELLED", "WITHDRAWN"]);

  const other = { context: { force: true } };
  const sentBack = await request(other);
  const question = { requestedChange: "Dump it first" };
  await approver.decide(sentBack, "deny", { reason: "Dump it first", allowRetry: true });
  const named = backend.require({ ...operation, ...other }, { approvalId: sentBack.id });
  await assert.rejects(named, { name: "Denied", ...question });
  await assert.rejects(backend.require({ ...operation, ...other }), { name: "Pending", ...question });

  const open = await request(other);
  await assert.rejects(admin.deleteWorkspace({ namespace, workspaceId: b }), { reason: "WORKSPACE_HAS_CHILDREN" });
  await admin.deleteWorkspace({ namespace, workspaceId: b, force: true });
  assert.deepEqual([await state(open), await tree()], ["CANCELLED", [a]]);
  await assert.rejects(backend.require({ ...operation, ...other }), { reason: "WORKSPACE_DELETED" });
  await put(w, a);

  const tags = async (tags) => (await put(a, ROOT, { tags })).tags.names;
  assert.deepEqual(await tags(["y", "x"]), ["x", "y"]);
  const tagged = await request(other);
  await assert.rejects(tags(["Not a tag"]), { name: "InvalidOperation" });
  assert.deepEqual([await tags(undefined), await state(tagged)], [["x", "y"], "PENDING"]);
  assert.deepEqual([await tags([]), await state(tagged)], [[], "CANCELLED"]);
}

test("the scenario with the fake", () => {
  const fake = new FakeGate();
  return scenario(fake, fake.withToken("approver"), fake.withToken("admin"));
});

test("the scenario with the real server", () =>
  scenario(...["backend", "approver", "admin"].map((name) => new Gate(run.authority, run.tokens[name]))));
