// Takes 200 subscriptions through every way in which one can end, outlives every timer of the
// client, and must then exit by itself. See ../../../conformance/README.md.

import assert from "node:assert/strict";
import { createHook } from "node:async_hooks";
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import { Readable } from "node:stream";
import { setTimeout as pause } from "node:timers/promises";
import { Gate, WatchStart } from "approval-client";
import { run } from "../run.js";

const SUBSCRIPTION_COUNT = 200;
const AUTHENTICATION_TIMEOUT_MS = 120_000;
const LONGEST_TIMER_MS = 60_000;

const token = readFileSync(run.tokens.approver, "utf8").trim();
const scripted = (name, fields) => ({ url: run.endpoints.server, request: { workspaceIds: [name], ...fields } });

/** Subscriptions that continue until the caller ends them, after `attempts` or `messages`. */
const LIVE = [
  { messages: 1 },
  { attempts: 1, token: () => new Promise(() => {}) },
  { attempts: 2, token: () => "wrong" },
  ...["deaf", "silent"].map((name) => ({ url: run.endpoints[name], attempts: 1 })),
  ...["gone", "closes", "http1", "deaf", "silent"].map((name) => ({ url: run.endpoints[name], attempts: 2 })),
  ...["every stream ends", "every stream fails", "every connection breaks"].map((name) => ({
    ...scripted(name),
    attempts: 2,
  })),
];

const CANCELLATIONS = [
  ({ subscription }) => subscription.close(),
  ({ controller }) => controller.abort(),
  ({ gate }) => gate.close(),
  ({ items }) => items.return(),
];

/** Subscriptions that end by themselves, with this reason. */
const FAILING = [
  { ...scripted("a caller without a role is not retried"), reason: "ROLE_MISSING" },
  { ...scripted("a message from a newer version is skipped", { start: WatchStart.OLDEST }), reason: "FIELD_INVALID" },
  { request: { afterCursor: "wrong" }, reason: "CURSOR_INVALID" },
  { token: () => "t".repeat(20_000), reason: "" },
  { token: () => "wrong", reason: "UNAUTHENTICATED" },
  { token: () => Promise.reject(new Error("no key")), reason: "UNAUTHENTICATED" },
];

function open(source = {}) {
  const gate = new Gate(source.url ?? run.authority);
  const controller = new AbortController();
  const seen = { attempts: 0, messages: 0 };
  const user = gate.withToken(() => {
    seen.attempts++;
    return source.token?.() ?? token;
  });
  const subscription = user.subscribe(source.request ?? {}, { signal: controller.signal });
  return { gate, controller, subscription, seen, items: subscription[Symbol.asyncIterator]() };
}

async function drain({ items, seen }) {
  for await (const _ of items) seen.messages++;
}

async function until(condition) {
  do await pause(100);
  while (!condition());
}

async function cancelWhileWaiting(source, cancel) {
  const opened = open(source);
  const ended = drain(opened).then(() => "ended");
  await until(() => opened.seen.attempts >= source.attempts || opened.seen.messages >= source.messages);
  cancel(opened);
  // It takes no I/O and no timer, however slow the machine is.
  assert.equal(await Promise.race([ended, pause(0)]), "ended", `${JSON.stringify(source)} ${cancel}`);
}

async function cancelBetweenMessages(cancel) {
  const opened = open();
  await opened.items.next();
  await cancel(opened);
}

async function cancelBeforeStart(cancel) {
  const opened = open();
  cancel(opened);
  await drain(opened);
  assert.equal(opened.seen.attempts, 0);
}

async function fail(source) {
  const started = performance.now();
  await assert.rejects(drain(open(source)), { name: "SubscriptionError", reason: source.reason });
  if (source.reason === "UNAUTHENTICATED") assert.ok(performance.now() - started >= AUTHENTICATION_TIMEOUT_MS);
}

/** Neither an outage nor a short time without a token ends a subscription. */
async function survive(source, expect) {
  const opened = open(source);
  assert.equal(await Promise.race([drain(opened), pause(AUTHENTICATION_TIMEOUT_MS + 10_000, "alive")]), "alive");
  assert.ok(expect(opened.seen), JSON.stringify([source, opened.seen]));
  opened.subscription.close();
}

const endings = [
  ...CANCELLATIONS.flatMap((cancel) => [
    ...LIVE.map((source) => () => cancelWhileWaiting(source, cancel)),
    () => cancelBetweenMessages(cancel),
    () => cancelBeforeStart(cancel),
  ]),
  ...FAILING.map((source) => () => fail(source)),
  async () => {
    for await (const _ of open().items) break;
  },
  async () => {
    for await (const _ of Readable.from(open().items)) break;
  },
  () => survive({ url: run.endpoints.gone }, ({ attempts }) => attempts > 2),
  () => {
    const tokens = ["wrong", ""];
    return survive({ token: () => tokens.pop() }, ({ messages }) => messages > 1);
  },
  // The server answers pings, but sends no bookmarks.
  () => survive(scripted("every stream is silent"), ({ attempts }) => attempts > 1),
];

function sockets() {
  return readdirSync("/proc/self/fd").filter((descriptor) => {
    try {
      return readlinkSync(`/proc/self/fd/${descriptor}`).startsWith("socket:");
    } catch {
      return false; // That of the directory itself.
    }
  });
}

// Unlike the process's list of resources, this includes timers that do not keep it alive.
const timers = new Set();
createHook({ init: (id, type) => type === "Timeout" && timers.add(id), destroy: (id) => timers.delete(id) }).enable();
const warnings = new Set();
process.on("warning", ({ message }) => warnings.add(message));
const inherited = sockets();

await Promise.all(Array.from({ length: SUBSCRIPTION_COUNT }, (_, index) => endings[index % endings.length]()));
// Node.js closes sockets and reports cleared timers in the next turns of its loop.
for (let turn = 0; turn < 10; turn++) await new Promise(setImmediate);
assert.deepEqual({ timers: timers.size, sockets: sockets() }, { timers: 0, sockets: inherited });
assert.ok(warnings.has("resuming the stream of approvals: the token function failed"));

warnings.clear();
await pause(LONGEST_TIMER_MS + 1_000);
assert.deepEqual({ warnings: [...warnings], sockets: sockets() }, { warnings: [], sockets: inherited });
