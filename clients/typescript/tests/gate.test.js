// Tests the gate against servers that follow the shared conformance cases.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Denied, Gate, NOBODY, Pending, Unavailable } from "approval-client";
import { cases, run } from "./run.js";

const gates = cases("gate.json");

function operation({ name, operation }) {
  const { on_behalf_of, ...fields } = { ...gates.operation, ...operation };
  return { workspaceId: name, onBehalfOf: on_behalf_of ?? NOBODY, ...fields };
}

/** What a gate did, in the terms of the conformance cases. */
async function told(gate, asked, approvalId) {
  try {
    await gate.require(asked, approvalId);
    return { gate: "permitted" };
  } catch (held) {
    if (held instanceof Pending) return { gate: "pending" };
    if (held instanceof Denied) return { gate: "denied", reason: held.reason, retry_after: held.retryAfter };
    if (held instanceof Unavailable) return { gate: held.fault, reason: held.reason, message: held.message };
    throw held;
  }
}

test("every case", { concurrency: true }, async (t) => {
  const tests = gates.cases.map((each) =>
    t.test(each.name, async () => {
      const urls = (each.endpoints ?? ["server"]).map((name) => run.endpoints[name]);
      const gate = new Gate(urls, run.tokens.backend, { deadline: each.deadline ?? gates.deadline });
      t.after(() => gate.close());
      for (let attempt = 0; attempt < (each.attempts ?? 1); attempt++) {
        const outcome = await told(gate, operation(each), each.approval_id);
        assert.equal(outcome.gate, each.gate, outcome.message);
        if ("reason" in each) assert.equal(outcome.reason, each.reason);
        assert.equal(outcome.retry_after, each.retry_after);
      }
    }),
  );
  await Promise.all(tests);
});

test("the token is read for each call", async () => {
  const folder = mkdtempSync(join(tmpdir(), "token-"));
  const token = join(folder, "token");
  const asked = operation({ name: "an approval is consumed" });
  writeFileSync(token, "one\n");
  const gate = new Gate(run.endpoints.server, token);
  const seen = async () => (await gate.require(asked)).approval.requestedBy;
  assert.equal(await seen(), "Bearer one");
  writeFileSync(token, "two");
  assert.equal(await seen(), "Bearer two");
  rmSync(folder, { recursive: true });
  assert.equal(await seen(), "Bearer two");
});

test("what cannot work is refused at the start", () => {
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
