// What a product with its own users needs: their tokens, secrets, and a fake for its tests.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Closed, Gate, OperationResult, Pending, secretDigest, Unauthenticated, Unavailable } from "approval-client";
import { FakeGate } from "approval-client/testing";
import { cases, run } from "./run.js";

const token = (name) => readFileSync(run.tokens[name], "utf8").trim();
const principal = async (gate) => (await gate.getStatus()).principal;

test("a token for one call never falls back to the gate's own", async (t) => {
  const gate = new Gate(run.authority, undefined, { token: token("backend") });
  t.after(() => gate.close());
  assert.equal(await principal(gate.withToken(async () => token("approver"))), "tokens:alice");
  assert.equal(await principal(gate), "tokens:backend");
  for (const missing of ["", undefined]) assert.throws(() => gate.withToken(missing), TypeError);
  for (const failing of [() => "", () => Promise.reject(new Error("down"))]) {
    await assert.rejects(principal(gate.withToken(failing)), Unavailable);
  }
  await assert.rejects(principal(gate.withToken(randomUUID)), Unauthenticated);
});

test("closing a gate closes those derived from it, but not its origin", async (t) => {
  const gate = new Gate(run.authority, run.tokens.backend);
  t.after(() => gate.close());
  const derive = (origin) => origin.withToken(token("approver"));
  const [user, sibling] = [gate, gate].map(derive);
  const nested = derive(user);
  const [ended, running] = [nested, sibling].map((one) => one.subscribe({})[Symbol.asyncIterator]());
  await ended.next();
  user.close();
  await gate.getStatus();
  assert.equal((await running.next()).done, false);
  assert.equal((await ended.next()).done, true);
  for (const closed of [user, nested, derive(user)]) await assert.rejects(closed.getStatus(), /gate is closed/);
  gate.close();
  assert.equal((await running.next()).done, true);
  await assert.rejects(sibling.getStatus(), Unavailable);
});

test("an empty approval id or key is invalid", async () => {
  const gate = new FakeGate();
  const operation = { workspaceId: "w1", action: "delete_workspace", onBehalfOf: "sam" };
  for (const options of [{ approvalId: "" }, { approvalId: "1", idempotencyKey: "" }]) {
    await assert.rejects(gate.require(operation, options), { name: "InvalidOperation", message: /is empty/ });
  }
  assert.deepEqual(gate.approvals, []);
});

test("secret digests", () => {
  for (const { key, namespace, workspace_id: workspaceId, secret_name: name, value, digest } of cases(
    "secret_digest.json",
  )) {
    const compute = () => secretDigest(Buffer.from(key), { namespace, workspaceId, name, value });
    if (digest === null) assert.throws(compute, TypeError);
    else assert.equal(compute(), digest);
  }
});

test("the fake holds, approves once and denies", async () => {
  const gate = new FakeGate();
  const deletion = { workspaceId: "w1", action: "delete_workspace", onBehalfOf: "sam", context: { count: 1 } };
  const held = async (changes) => {
    const error = await gate.require({ ...deletion, ...changes }).catch((error) => error);
    assert.ok(error instanceof Pending, error);
    return error.approval.id;
  };
  const first = await held();
  assert.equal(await held(), first);
  gate.approve(first);
  for (const other of [{ context: { count: 2 } }, { onBehalfOf: "kim" }, { namespace: "acme" }]) await held(other);
  await (await gate.require(deletion)).run(() => {});
  assert.equal(gate.approvals[0].result, OperationResult.SUCCEEDED);
  await assert.rejects(gate.require(deletion, { approvalId: first }), Closed);
  gate.deny(await held(), "not now");
  await assert.rejects(gate.require(deletion), { name: "Denied", reason: "not now" });
});

test("the README approves a secret in a tenant", () => {
  const env = {
    ...process.env,
    ADMIN_TOKEN: token("admin"),
    USER_TOKEN: token("approver"),
    DIGEST_KEY: "k".repeat(32),
  };
  const output = execFileSync("node", ["snippets/tenants.mjs"], { env, encoding: "utf8" });
  assert.equal(output, "Write a secret in w1 (Payments)\nAPPROVED\n");
});
