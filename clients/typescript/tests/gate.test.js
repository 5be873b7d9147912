// Tests the gate against servers that follow the shared conformance cases.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import {
  Denied,
  Gate,
  InvalidOperation,
  InvalidResponse,
  messageForModel,
  NOBODY,
  Pending,
  Refused,
  Unauthenticated,
  Unavailable,
} from "approval-client";
import { cases, run } from "./run.js";

const gates = cases("gate.json");

function operation({ name, operation }) {
  const { on_behalf_of, ...fields } = { ...gates.operation, ...operation };
  return { workspaceId: name, onBehalfOf: on_behalf_of ?? NOBODY, ...fields };
}

/** What a gate did, in the terms of the conformance cases. */
async function describeOutcome(gate, asked, options) {
  try {
    const { replayed } = await gate.require(asked, options);
    return { gate: "permitted", replayed };
  } catch (held) {
    const said = {
      message: held.message,
      model_message: messageForModel(held),
      requested_change: held.requestedChange || undefined,
      cancellation_cause: held.cancellationCause || undefined,
    };
    if (held instanceof Pending) return { gate: "pending", url: held.url, blocked_reason: held.blockedReason, ...said };
    if (held instanceof Denied) return { gate: "denied", reason: held.reason, retry_after: held.retryAfter, ...said };
    const errors = {
      invalid_operation: InvalidOperation,
      refused: Refused,
      unauthenticated: Unauthenticated,
      unavailable: Unavailable,
      invalid_response: InvalidResponse,
    };
    for (const [gate, kind] of Object.entries(errors)) {
      if (held instanceof kind) return { gate, reason: held.reason, ...said };
    }
    throw held;
  }
}

test("conformance cases", { concurrency: true }, async (t) => {
  const tests = gates.cases.map((each) =>
    t.test(each.name, async () => {
      const urls = (each.endpoints ?? ["server"]).map((name) => run.endpoints[name]);
      const gate = new Gate(urls, run.tokens.backend, { keepOrder: true, deadline: each.deadline ?? gates.deadline });
      t.after(() => gate.close());
      const options = { approvalId: each.approval_id, idempotencyKey: each.own_key && randomUUID() };
      for (let attempt = 0; attempt < (each.attempts ?? 1); attempt++) {
        const outcome = await describeOutcome(gate, operation(each), options);
        assert.equal(outcome.gate, each.gate, outcome.message);
        for (const key of ["reason", "url", "blocked_reason", "message", "model_message"]) {
          if (key in each) assert.equal(outcome[key], each[key]);
        }
        if (each.replayed) assert.equal(outcome.replayed, each.replayed[attempt]);
        for (const key of ["retry_after", "requested_change", "cancellation_cause"]) {
          assert.equal(outcome[key], each[key]);
        }
      }
    }),
  );
  await Promise.all(tests);
});

test("the token is read for each call", async () => {
  const directory = mkdtempSync(join(tmpdir(), "token-"));
  const token = join(directory, "token");
  const asked = operation({ name: "an approval is consumed" });
  writeFileSync(token, "one\n");
  const gate = new Gate(run.endpoints.server, token);
  const seen = async () => (await gate.require(asked)).approval.requestedBy;
  assert.equal(await seen(), "Bearer one");
  writeFileSync(token, "two");
  assert.equal(await seen(), "Bearer two");
  rmSync(directory, { recursive: true });
  assert.equal(await seen(), "Bearer two");
});

test("a remote address without a scheme gets advice", () => {
  for (const address of ["10.0.0.1:50051", "localhost:1@example.com", "example.com/"]) {
    assert.throws(() => new Gate(address), /with a scheme: https:/);
  }
});

test("an invalid configuration is rejected", () => {
  for (const settings of [
    ["approvals:50051"],
    ["ftp://approvals"],
    ["http://approvals:50051"],
    [["https://a:1", "http://10.0.0.1:1"]],
    [[]],
    ["https://a:1", "/nowhere/token"],
    ["https://a:1", undefined, { wait: 10 }],
    ["https://a:1", undefined, { wait: 61, deadline: 90 }],
    ["https://a:1", undefined, { deadline: 3601 }],
    ["http://127.0.0.1:1", undefined, { tls: {} }],
  ]) {
    assert.throws(() => new Gate(...settings), JSON.stringify(settings));
  }
});

test("a model is not told that nothing ran after a stop that followed the use", async () => {
  const held = await new Gate(run.endpoints.server)
    .require(operation({ name: "STOPPED_AFTER_USE" }))
    .catch((held) => held);
  assert.match(messageForModel(held), /Check whether the first attempt took effect/);
});

test("a model is told not to repeat what the policy refuses", async () => {
  const message = (name) => new Gate(run.endpoints.server).require(operation({ name })).catch(messageForModel);
  assert.match(await message("REFUSED_BY_POLICY"), /Do not repeat the call/);
  assert.match(await message("REFUSED_AFTER_USE"), /Check whether the first attempt took effect/);
});

test("a gate pauses when the server ignores its wait", async () => {
  const gate = new Gate(run.endpoints.server, run.tokens.backend, { wait: 5 });
  const started = performance.now();
  await assert.rejects(gate.require(operation({ name: "the approval is pending" })), Pending);
  assert.ok(performance.now() - started > 900);
});

test("a request that cannot be encoded is not retried", { timeout: 60_000 }, async (t) => {
  const gate = new Gate(run.authority, run.tokens.backend, { deadline: 3600 });
  t.after(() => gate.close());
  await assert.rejects(gate.listApprovals({ pageSize: 1.5 }).toArray(), { name: "InvalidOperation" });
});

test("an error in the caller's own function is not retried", { timeout: 60_000 }, async (t) => {
  const gate = new Gate(run.authority, run.tokens.backend, { deadline: 3600 });
  t.after(() => gate.close());
  const broken = () => Promise.reject(new TypeError("a bug"));
  await assert.rejects(gate.call(broken), TypeError);
});

test("gates start with different servers", async () => {
  // Only the authority gives a reason for its error.
  const reasons = new Set();
  for (let attempt = 0; attempt < 40 && reasons.size < 2; attempt++) {
    const gate = new Gate([run.authority, run.endpoints.server]);
    reasons.add((await gate.getStatus().catch((error) => error)).reason);
    gate.close();
  }
  assert.equal(reasons.size, 2);
});
