// The README's Mastra snippet runs verbatim.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { Decision, OperationResult } from "approval-client";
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

test.after(() => approver.close());
