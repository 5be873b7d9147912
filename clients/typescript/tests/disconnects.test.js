// Tests what the middleware does if its client disconnects, or its response breaks off.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { request as httpRequest } from "node:http";
import { connect as connectHttp2 } from "node:http2";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { ApprovalState, Gate, NOBODY, OperationResult } from "approval-client";
import * as forExpress from "approval-client/express";
import * as forFastify from "approval-client/fastify";
import express from "express";
import fastify from "fastify";
import { run } from "./run.js";
import { approver } from "./steps.js";

/** A gate that waits for decisions. It calls `onCall` when a call starts, and keeps all calls and reports. */
class ObservedGate extends Gate {
  calls = [];
  reports = [];
  onCall = () => {};

  constructor() {
    super(run.authority, run.tokens.backend, { wait: 60, deadline: 90 });
  }

  require(operation, options) {
    const call = super.require(operation, options);
    this.calls.push(call);
    this.onCall(options);
    return call;
  }

  reportResult(request) {
    this.reports.push(super.reportResult(request));
    return this.reports.at(-1);
  }

  /** Resolves when a call starts that waits for a decision. */
  untilWaiting() {
    return new Promise((resolve) => {
      this.onCall = (options) => options.skipWait || resolve();
    });
  }
}

function sendHttp1(url) {
  const request = httpRequest(url, { method: "DELETE", agent: false }).on("error", () => {});
  return request.end();
}

// Each function serves one gated route. Its handler gets Node's response. `send` starts a request,
// and returns an object whose `destroy` disconnects it.

async function expressApp(t, gate, operation, handler) {
  const gated = forExpress.gated(gate, operation);
  const server = express()
    .delete("/", gated, (_request, response) => handler(response))
    .listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  return { send: () => sendHttp1(`http://127.0.0.1:${server.address().port}`) };
}

async function listenWithFastify(t, options, gate, operation, handler) {
  const app = fastify(options);
  app.delete("/", { preHandler: forFastify.gated(gate, operation) }, (_request, reply) => {
    handler(reply.hijack().raw);
  });
  t.after(() => app.close());
  return app.listen({ port: 0, host: "127.0.0.1" });
}

async function fastifyApp(t, ...route) {
  const url = await listenWithFastify(t, {}, ...route);
  return { send: () => sendHttp1(url) };
}

async function fastifyHttp2App(t, ...route) {
  const url = await listenWithFastify(t, { http2: true }, ...route);
  function send() {
    const session = connectHttp2(url);
    const stream = session.request({ ":method": "DELETE", ":path": "/" }).on("error", () => {});
    stream.on("close", () => session.close());
    return stream.resume().end();
  }
  return { send };
}

/** A new operation with a pending request, and a gate for it. */
async function pendingOperation(t) {
  const gate = new ObservedGate();
  t.after(() => gate.close());
  const operation = { workspaceId: randomUUID(), action: "delete_workspace", onBehalfOf: NOBODY };
  const { approval } = await gate.prepareApproval(operation);
  return { gate, operation: () => operation, approval };
}

async function approvedOperation(t) {
  const pending = await pendingOperation(t);
  await approver.decide(pending.approval, "approve");
  return pending;
}

const REPORT_TIMEOUT_MS = 50_000;

/** Waits for a result other than `earlier`, and returns it with its detail. */
async function untilReported(approval, earlier = OperationResult.UNSPECIFIED) {
  const signal = AbortSignal.timeout(REPORT_TIMEOUT_MS);
  for (;;) {
    const { result, followUp } = await approver.getApproval({ approvalId: approval.id });
    if (result !== earlier) return `${OperationResult[result]}: ${followUp.note}`;
    await pause(20, undefined, { signal });
  }
}

const INCOMPLETE = "UNKNOWN: HTTP 200, the response did not complete";

for (const start of [expressApp, fastifyApp, fastifyHttp2App]) {
  test(`${start.name}: a disconnect ends the wait, and leaves the approval unused`, async (t) => {
    const { gate, operation, approval } = await pendingOperation(t);
    const app = await start(t, gate, operation, (response) => response.end());
    const client = app.send();
    await gate.untilWaiting();

    client.destroy();
    await assert.rejects(gate.calls.at(-1), /the call was cancelled/);
    await approver.decide(approval, "approve");

    assert.equal((await approver.getApproval({ approvalId: approval.id })).state, ApprovalState.APPROVED);
  });

  test(`${start.name}: a client that waits gets its response after the approval`, async (t) => {
    const { gate, operation, approval } = await pendingOperation(t);
    const app = await start(t, gate, operation, (response) => response.end());
    const client = app.send();
    await gate.untilWaiting();

    await Promise.all([once(client, "response"), approver.decide(approval, "approve")]);
    client.destroy();

    assert.equal(await untilReported(approval), "SUCCEEDED: HTTP 200");
  });

  test(`${start.name}: a disconnect does not cancel the call that consumes an approval`, async (t) => {
    const { gate, operation, approval } = await approvedOperation(t);
    const app = await start(t, gate, operation, (response) => response.end("done"));

    const client = app.send();
    gate.onCall = () => client.destroy();

    assert.equal(await untilReported(approval), "SUCCEEDED: HTTP 200");
  });

  test(`${start.name}: a destroyed response is unknown, even if the handler then ends it`, async (t) => {
    const { gate, operation, approval } = await approvedOperation(t);
    const app = await start(t, gate, operation, (response) => {
      response.write("progress");
      response.destroy();
      response.end();
    });

    app.send();

    assert.equal(await untilReported(approval), INCOMPLETE);
  });

  test(`${start.name}: a handler that finishes without its client corrects the result`, async (t) => {
    const { gate, operation, approval } = await approvedOperation(t);
    let running;
    const app = await start(t, gate, operation, (response) => {
      running = response;
      response.write("progress");
    });
    const client = app.send();
    await once(client, "response");

    client.destroy();
    assert.equal(await untilReported(approval), INCOMPLETE);

    running.end("done");
    assert.equal(await untilReported(approval, OperationResult.UNKNOWN), "SUCCEEDED: HTTP 200");
  });

  test(`${start.name}: a stream that is ended because its client left stays unknown`, async (t) => {
    const { gate, operation, approval } = await approvedOperation(t);
    const app = await start(t, gate, operation, (response) => {
      response.write("progress");
      response.once("close", () => response.end());
    });
    const client = app.send();
    await once(client, "response");

    client.destroy();
    await untilReported(approval);
    await gate.close();

    assert.equal(await untilReported(approval), INCOMPLETE);
  });

  test(`${start.name}: an error status after a disconnect is no success`, async (t) => {
    const { gate, operation, approval } = await approvedOperation(t);
    const app = await start(t, gate, operation, (response) => {
      response.once("close", () => {
        response.writeHead(500);
        response.end("the disk is full");
      });
      client.destroy();
    });

    const client = app.send();

    assert.equal(await untilReported(approval), "UNKNOWN: HTTP 500");
  });

  test(`${start.name}: a status that is set after the headers makes the result unknown`, async (t) => {
    for (const [sentStatus, lateStatus] of [
      [200, 404],
      [200, 202],
      [500, 200],
    ]) {
      const { gate, operation, approval } = await approvedOperation(t);
      const app = await start(t, gate, operation, (response) => {
        response.statusCode = sentStatus;
        response.write("progress");
        response.statusCode = lateStatus;
        response.end("done");
      });

      const client = app.send();

      assert.equal(await untilReported(approval), `UNKNOWN: HTTP ${sentStatus}, the response did not complete`);
      client.destroy();
    }
  });

  test(`${start.name}: close waits for a handler whose client left during the response`, async (t) => {
    const { gate, operation, approval } = await approvedOperation(t);
    let running;
    const app = await start(t, gate, operation, (response) => {
      running = response;
      response.write("progress");
    });
    const client = app.send();
    await once(client, "response");
    client.destroy();
    await untilReported(approval);
    await Promise.all(gate.reports);
    await new Promise(setImmediate);

    const closed = gate.close();
    running.end("done");
    await closed;

    assert.equal(await untilReported(approval), "SUCCEEDED: HTTP 200");
  });

  test(`${start.name}: a client that leaves while the operation is determined causes no call`, async (t) => {
    const { gate, operation } = await approvedOperation(t);
    const steps = new EventEmitter();
    async function slowOperation(request) {
      client.destroy();
      await once(request.raw?.stream ?? request.socket, "close");
      setImmediate(() => steps.emit("determined"));
      return operation();
    }
    const app = await start(t, gate, slowOperation, (response) => response.end());

    const client = app.send();
    await once(steps, "determined");

    assert.equal(gate.calls.length, 0);
  });
}

for (const lateStatus of [409, 500]) {
  test(`an error handler's ${lateStatus} is not reported if the client already has a 200`, async (t) => {
    const { gate, operation, approval } = await approvedOperation(t);
    const app = express().set("env", "test");
    app.delete("/", forExpress.gated(gate, operation), (_request, response) => {
      response.write("progress");
      throw new Error("the second step failed");
    });
    app.use((error, _request, response, _next) => response.status(lateStatus).json({ message: error.message }));
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    t.after(() => server.close());

    sendHttp1(`http://127.0.0.1:${server.address().port}`);

    assert.equal(await untilReported(approval), INCOMPLETE);
  });
}

test("a complete response succeeds under Fastify's inject, which destroys it", async (t) => {
  const { gate, operation, approval } = await approvedOperation(t);
  const app = fastify().delete("/", { preHandler: forFastify.gated(gate, operation) }, async () => "done");
  t.after(() => app.close());

  const response = await app.inject({ method: "DELETE", url: "/" });

  assert.equal(response.body, "done");
  assert.equal(await untilReported(approval), "SUCCEEDED: HTTP 200");
  assert.equal(gate.reports.length, 1);
});

test("a client that left before the middleware ran causes no call", async (t) => {
  const { gate, operation } = await approvedOperation(t);
  const app = express().delete("/", (_request, response, next) => {
    response.once("close", () => {
      next();
      setImmediate(() => server.emit("handled"));
    });
    client.destroy();
  });
  const server = app.use(forExpress.gated(gate, operation)).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());

  const client = sendHttp1(`http://127.0.0.1:${server.address().port}`);
  await once(server, "handled");

  assert.equal(gate.calls.length, 0);
});

test("a handler that never responds is unknown a minute after its client has gone", async (t) => {
  const { gate, operation, approval } = await approvedOperation(t);
  const app = await expressApp(t, gate, operation, (response) => {
    response.prependOnceListener("close", () => t.mock.timers.enable({ apis: ["setTimeout"] }));
    response.once("close", () => {
      t.mock.timers.tick(60_000);
      t.mock.timers.reset();
    });
    client.destroy();
  });

  const client = app.send();

  assert.equal(await untilReported(approval), "UNKNOWN: the handler did not respond");
});
