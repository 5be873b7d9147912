// Tests the client against the real server.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { EventType, Gate, NOBODY, OperationResult, Pending, WatchStart } from "approval-client";
import { run } from "./run.js";

const gate = new Gate(run.authority, run.tokens.backend);
const approver = new Gate(run.authority, run.tokens.approver);

const decide = async (approvalId, decision) =>
  approver.decide(await approver.getApproval({ approvalId }), decision, { reason: "as discussed" });

const result = async (approvalId) => (await approver.getApproval({ approvalId })).result;

const operation = (workspaceId) => ({ workspaceId, action: "delete_workspace", onBehalfOf: NOBODY });

async function pending(workspaceId) {
  const held = await gate.require(operation(workspaceId)).catch((held) => held);
  assert.ok(held instanceof Pending, held);
  return held.approval.id;
}

test("the README example runs", async () => {
  const output = () => execFileSync("node", ["snippets/example.mjs"], { encoding: "utf8" }).trim();

  const asked = output();
  assert.match(asked, /^\S+ is waiting for approval$/);
  const [id] = asked.split(" ");
  assert.equal(output(), asked);
  await decide(id, "approve");
  assert.equal(output(), "deleted w1");
  assert.equal(await result(id), OperationResult.SUCCEEDED);

  const [another] = output().split(" ");
  assert.notEqual(another, id);
  await decide(another, "deny");
  assert.equal(output(), "denied: as discussed");
});

test("an exception reports unknown unless a result was reported", async () => {
  for (const [knows, expected] of [
    [false, OperationResult.UNKNOWN],
    [true, OperationResult.FAILED],
  ]) {
    const id = await pending("typescript-2");
    await decide(id, "approve");
    const permit = await gate.require(operation("typescript-2"));
    const execute = async () => {
      if (knows) await permit.report("failed");
      throw new RangeError();
    };
    await assert.rejects(permit.run(execute), RangeError);
    assert.equal(await result(id), expected);
  }
});

/** The next event about an approval. */
async function event(messages) {
  for (;;) {
    const { message, cursor } = (await messages.next()).value;
    if (message.case === "event" && message.value.subject.case === "approval") return { event: message.value, cursor };
  }
}

test("a gate waits for the decision, and a subscription resumes from its cursor", async () => {
  const longWait = new Gate(run.authority, run.tokens.backend, { wait: 30, deadline: 40 });
  const waiting = longWait.require(operation("typescript-3"));
  const workspaceIds = ["typescript-3"];
  const first = approver.subscribe({ start: WatchStart.OLDEST, workspaceIds })[Symbol.asyncIterator]();
  const requested = await event(first);
  await first.return();
  await decide(requested.event.subject.value.id, "approve");
  assert.equal((await waiting).approval.id, requested.event.subject.value.id);
  const second = approver.subscribe({ afterCursor: requested.cursor, workspaceIds })[Symbol.asyncIterator]();
  assert.equal((await event(second)).event.type, EventType.APPROVED);
  assert.equal((await event(second)).event.type, EventType.CONSUMED);
  await second.return();
});

test("an unverified server is not called", async () => {
  const { url, name, ca_certificates: ca, certificate, key } = run.secure;
  const trusted = { ca, servername: name, cert: certificate, key };
  const outcome = async (tls, deadline = 2) => {
    const secure = new Gate(url, undefined, { tls, deadline });
    return secure.require(operation("typescript-5")).catch((held) => held);
  };
  const held = await outcome(trusted, 30);
  assert.ok(held instanceof Pending, held);
  const wrong = [{ servername: "other.test" }, { ca: undefined }, { servername: undefined }];
  for (const { name } of await Promise.all(wrong.map((tls) => outcome({ ...trusted, ...tls }))))
    assert.equal(name, "Unavailable");
});
