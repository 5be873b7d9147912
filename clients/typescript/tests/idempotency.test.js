// Gated routes behind middlewares that respond themselves, against the real authority.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Gate, NOBODY, OperationResult } from "approval-client";
import * as forExpress from "approval-client/express";
import * as forFastify from "approval-client/fastify";
import express from "express";
import { idempotency } from "express-idempotency";
import fastify from "fastify";
import { run } from "./run.js";
import { approver, decide, results } from "./steps.js";

/** Records the calls of `require`, and runs `afterCall` before each one returns. */
class RecordingGate extends Gate {
  calls = [];

  constructor(settings, afterCall = () => {}) {
    super(run.authority, run.tokens.backend, settings);
    this.afterCall = afterCall;
  }

  require(...parameters) {
    this.calls.push(super.require(...parameters).finally(this.afterCall));
    return this.calls.at(-1);
  }
}

const deletion = (workspaceId) => ({ workspaceId, action: "delete_workspace", onBehalfOf: NOBODY });

/** Each starts an application with a gated route. `before` gets a function that responds with 504. */
const frameworks = {
  express: (t, gate, operation, before) => {
    const first = (_request, response, next) => {
      before(() => response.sendStatus(504));
      next();
    };
    return listen(
      t,
      express().post("/", first, forExpress.gated(gate, operation), () => t.executed.push(1)),
    );
  },
  fastify: async (t, gate, operation, before) => {
    const app = fastify();
    const first = (_request, reply, done) => {
      before(() => reply.code(504).send());
      done();
    };
    app.post("/", { preHandler: [first, forFastify.gated(gate, operation)] }, () => t.executed.push(1));
    t.after(() => app.close());
    return app.listen({ port: 0, host: "127.0.0.1" });
  },
};

async function listen(t, app) {
  const server = app.listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

/** Posts to the application, expects the early response, and waits for the gate's calls. */
async function expectEarlyResponse(t, start, gate, operation, before) {
  t.executed = [];
  assert.equal((await fetch(await start(t, gate, operation, before), { method: "POST" })).status, 504);
  const settled = await Promise.allSettled(gate.calls);
  await new Promise(setImmediate);
  assert.deepEqual(t.executed, []);
  return settled;
}

async function approved() {
  const workspace = randomUUID();
  await new Gate(run.authority, run.tokens.backend).prepareApproval(deletion(workspace));
  await decide(workspace);
  return workspace;
}

async function withExpressIdempotency(t, options) {
  const [gate, workspace, executed] = [new RecordingGate(), randomUUID(), []];
  const handler = (_request, response) => {
    executed.push(workspace);
    response.send("deleted");
  };
  const url = await listen(
    t,
    express().post(
      "/",
      idempotency(options),
      forExpress.gated(gate, () => deletion(workspace)),
      handler,
    ),
  );
  const post = async (key) => (await fetch(url, { method: "POST", headers: { "idempotency-key": key } })).status;
  return { gate, workspace, executed, post };
}

test("express-idempotency: a replayed 202 leaves the approval for a new key", async (t) => {
  const { gate, workspace, executed, post } = await withExpressIdempotency(t);
  assert.equal(await post("k1"), 202);
  await decide(workspace);
  assert.deepEqual([await post("k1"), gate.calls.length, executed.length], [202, 1, 0]);
  assert.deepEqual([await post("k2"), executed.length], [200, 1]);
});

test("express-idempotency: with the README's option, the same key runs the operation once", async (t) => {
  const [, option] = readFileSync("node_modules/approval-client/README.md", "utf8").match(/`(responseValidator: .*?)`/);
  // biome-ignore lint/security/noGlobalEval: This runs the snippet of the README verbatim.
  const { gate, workspace, executed, post } = await withExpressIdempotency(t, eval(`({ ${option} })`));
  assert.equal(await post("k1"), 202);
  await decide(workspace);
  assert.deepEqual([await post("k1"), await post("k1"), gate.calls.length, executed.length], [200, 200, 2, 1]);
});

for (const [name, start] of Object.entries(frameworks)) {
  test(`${name} does not ask if the response is sent while the operation is determined`, async (t) => {
    let respond;
    const operation = async () => {
      respond();
      return deletion(randomUUID());
    };
    assert.deepEqual(
      await expectEarlyResponse(t, start, new RecordingGate(), operation, (send) => (respond = send)),
      [],
    );
  });

  test(`${name} stops waiting for a decision when the response is sent`, async (t) => {
    const gate = new RecordingGate({ wait: 20, deadline: 30 });
    const [call] = await expectEarlyResponse(t, start, gate, () => deletion(randomUUID()), setImmediate);
    assert.match(call.reason.message, /cancelled/);
  });

  test(`${name} reports a failure if the permit arrives after the response`, async (t) => {
    let respond;
    const [workspace, gate] = [await approved(), new RecordingGate({}, () => void respond())];
    await expectEarlyResponse(
      t,
      start,
      gate,
      () => deletion(workspace),
      (send) => (respond = send),
    );
    let result;
    while (!result) [[result]] = await results(workspace);
    assert.equal(result, OperationResult.FAILED);
  });
}

test.after(() => approver.close());
