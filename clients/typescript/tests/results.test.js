// Tests what `permit.run` reports to the real authority.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { Readable } from "node:stream";
import { test } from "node:test";
import { Gate, NOBODY, OperationResult } from "approval-client";
import { run } from "./run.js";
import { approver } from "./steps.js";

const gate = new Gate(run.authority, run.tokens.backend);

const UNFINISHED = "UNKNOWN: the function returned work that may be unfinished";

async function newPermit() {
  const operation = { workspaceId: randomUUID(), action: "delete_workspace", onBehalfOf: NOBODY };
  const { approval } = await gate.prepareApproval(operation);
  await approver.decide(approval, "approve");
  return gate.require(operation);
}

async function reported(permit) {
  const { result, followUp } = await approver.getApproval({ approvalId: permit.approval.id });
  return `${OperationResult[result]}: ${followUp.note}`;
}

test("a generator is refused", async () => {
  function* steps() {
    yield assert.fail("it runs without a permit");
  }
  async function* asyncSteps() {
    yield assert.fail("it runs without a permit");
  }

  for (const execute of [steps, asyncSteps, async () => steps()]) {
    const permit = await newPermit();
    await assert.rejects(permit.run(execute), { name: "TypeError", message: /returns a generator/ });
    assert.equal(await reported(permit), UNFINISHED);
  }
});

test("only a complete value is a success", async () => {
  for (const [value, expected] of [
    [Readable.from(["a"]), UNFINISHED],
    [["a"].values(), UNFINISHED],
    [[Promise.resolve()], UNFINISHED],
    [new Set(["a"]), "SUCCEEDED: the function returned"],
    [{ next: "page-2" }, "SUCCEEDED: the function returned"],
  ]) {
    const permit = await newPermit();
    assert.equal(await permit.run(() => value), value);
    assert.equal(await reported(permit), expected);
  }
});

test("the text of an exception is not reported", async () => {
  const permit = await newPermit();
  await assert.rejects(permit.run(() => Promise.reject(new Error("hunter2"))));
  assert.equal(await reported(permit), "UNKNOWN: the function threw an exception");
});
