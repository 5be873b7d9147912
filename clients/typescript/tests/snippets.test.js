// Each snippet of the README runs verbatim. The first one is in authority.test.js, and Mastra's in
// large/.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { OperationResult } from "approval-client";
import { run } from "./run.js";
import { approver, cancel, decide, results, step } from "./steps.js";

/** The results of the tools in messages of the AI SDK. */
const outputs = (messages) =>
  messages
    .flatMap(({ role, content }) => (role === "tool" ? content : []))
    .flatMap(({ output }) => output?.value ?? []);

test("Express", async (t) => {
  const { port } = run;
  const server = spawn("node", ["snippets/express.mjs"], { stdio: "inherit", env: { ...process.env, PORT: port } });
  t.after(() => server.kill());
  const remove = () =>
    fetch(`http://127.0.0.1:${port}/workspaces/w2`, { method: "DELETE", headers: { "x-user": "sam" } });
  let held;
  do {
    await pause(50);
    held = await remove().catch(() => undefined);
  } while (!held && server.exitCode === null);
  assert.equal(held.status, 202);
  await decide("w2");
  assert.equal(await (await remove()).text(), "deleted w2");
});

test("the AI SDK: parallel calls are decided separately and survive restarts", async () => {
  const [first, second] = [randomUUID(), randomUUID()];
  const [paused] = step("ai", "start", `${first} ${second}`);
  await decide(second);
  assert.deepEqual(step("ai", "resume", paused), [paused], "it waits for both");
  await decide(first);
  const [ended, twice] = step("ai", "resume", paused, paused);
  assert.deepEqual(outputs(ended), [`deleted ${first}`, `deleted ${second}`], "the messages to store have the results");
  assert.equal(outputs(twice).filter((text) => /was not executed again/.test(text)).length, 2);
  assert.deepEqual(step("ai", "resume", ended), [ended], "a late webhook does not start the model again");
  assert.deepEqual(await results(first, second), [[OperationResult.SUCCEEDED], [OperationResult.SUCCEEDED]]);
});

test("the AI SDK: a cancelled call does not block the approved one beside it", async () => {
  const [cancelled, approved] = [randomUUID(), randomUUID()];
  const [paused] = step("ai", "start", `${cancelled} ${approved}`);
  await decide(approved);
  await cancel(cancelled);
  const [ended] = step("ai", "resume", paused);
  assert.match(outputs(ended)[0], /was cancelled, because it was stopped/);
  assert.deepEqual(await results(cancelled, approved), [[OperationResult.UNSPECIFIED], [OperationResult.SUCCEEDED]]);
});

test("following approvals", async () => {
  const follower = spawn("node", ["snippets/follow.mjs"]);
  await once(follower.stdout, "data");
  follower.kill();
});

test.after(() => approver.close());
