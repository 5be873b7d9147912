// Tests Express and Fastify against the scripted server. The workspace selects the case.

import assert from "node:assert/strict";
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { connect } from "node:net";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Decision, Gate, NOBODY, OperationResult, Pending } from "approval-client";
import * as forExpress from "approval-client/express";
import * as forFastify from "approval-client/fastify";
import { FakeGate } from "approval-client/testing";
import express from "express";
import fastify from "fastify";
import oldestFastify from "fastify-5.0";
import { cases, run } from "./run.js";

const deletion = (request) => ({
  workspaceId: request.params.id,
  action: "delete_workspace",
  onBehalfOf: request.headers["x-user"] ?? "sam@example.com",
  reason: "unused",
});

/** What a handler returns instead of a status, to send 200 and some progress, and then fail. */
const BREAK_OFF = Symbol("break off");

async function* progressThenError() {
  yield "progress";
  await new Promise(setImmediate);
  throw new Error("as a test wants it");
}

const withExpress = (mount) => async (gate, operation, handled) => {
  // Express logs a handler's error, except in this environment.
  const app = express().set("env", "test");
  mount(app, forExpress.gated(gate, operation), async (request, response) => {
    const status = handled(forExpress.permitOf(request));
    if (status !== BREAK_OFF) return response.sendStatus(status);
    for await (const progress of progressThenError()) response.write(progress);
  });
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return { url: `http://127.0.0.1:${server.address().port}`, close: () => server.close() };
};

const withFastify = (mount) => async (gate, operation, handled) => {
  const app = fastify();
  app.addContentTypeParser("*", (_request, _body, done) => done(null));
  mount(app, forFastify.gated(gate, operation), async (request, reply) => {
    const status = handled(forFastify.permitOf(request));
    return status === BREAK_OFF ? reply.send(Readable.from(progressThenError())) : reply.code(status).send();
  });
  return { url: await app.listen({ port: 0 }), close: () => app.close() };
};

/** For each usual way to mount the gate, an application whose handler answers with a status. */
const applications = {
  expressRoute: withExpress((app, gated, handler) => app.delete("/:id", gated, handler)),
  expressUse: withExpress((app, gated, handler) => app.use("/:id", gated).delete("/:id", handler)),
  expressRouter: withExpress((app, gated, handler) =>
    app.use(express.Router().all("/:id", gated).delete("/:id", handler)),
  ),
  expressSubApp: withExpress((app, gated, handler) => app.use("/:id", gated).use(express().delete("/:id", handler))),
  fastifyRoute: withFastify((app, gated, handler) => app.delete("/:id", { preHandler: gated }, handler)),
  fastifyHook: withFastify((app, gated, handler) => app.addHook("preHandler", gated).delete("/:id", handler)),
  fastifyPlugin: withFastify((app, gated, handler) =>
    app.register(async (plugin) => {
      plugin.addHook("preHandler", gated).delete("/:id", handler);
    }),
  ),
};

const resultCases = [
  ...cases("results.json"),
  { status: 200, middleware: "UNKNOWN", contentType: "application/grpc-web+proto" },
  { status: 200, middleware: "UNKNOWN", contentType: "application/connect+json" },
];

for (const [name, start] of Object.entries(applications)) {
  test(`${name} answers held requests`, async () => {
    const done = [];
    const gate = new Gate(run.endpoints.server);
    const app = await start(gate, deletion, (permit) => {
      done.push(permit.operation.workspaceId);
      return 204;
    });
    const ask = (id, headers = {}) => fetch(`${app.url}/${encodeURIComponent(id)}`, { method: "DELETE", headers });
    for (const expected of cases("mistakes.json").responses) {
      const response = await ask(expected.case);
      const body = await response.json();
      const fields = Object.entries(expected.body).map(([name, value]) => [name, value ?? body[name]]);
      assert.deepEqual([response.status, body], [expected.status, Object.fromEntries(fields)]);
      assert.equal(response.headers.get("retry-after"), expected.retry_after ?? null);
    }
    assert.equal((await ask("an approval is consumed", { "x-user": "" })).status, 400);
    assert.deepEqual(done, []);
    assert.equal((await ask("an approval is consumed")).status, 204);
    assert.deepEqual(done, ["an approval is consumed"]);
    app.close();
  });

  test(`${name} needs a context for a query or a body`, async () => {
    for (const { query, body, chunked, context, status } of cases("coverage.json")) {
      const operation = (request) => ({ ...deletion(request), ...(context && { context }) });
      const app = await start(new FakeGate(), operation, () => 204);
      const framing = chunked ? { "transfer-encoding": "chunked" } : { "content-length": body?.length };
      const headers = body === null ? {} : { "content-type": "text/plain", ...framing };

      const sent = httpRequest(app.url, { method: "DELETE", path: `/w1${query}`, headers, agent: false });
      const [response] = await once(sent.end(body ?? undefined), "response");

      assert.equal(response.statusCode, status, `${query} ${body}`);
      assert.equal((await text(response)).includes("empty context"), status === 400);
      app.close();
    }
  });

  test(`${name} reports the result`, async () => {
    const approver = new Gate(run.authority, run.tokens.approver);
    const operation = () => ({ workspaceId: name, action: "delete_workspace", onBehalfOf: NOBODY });
    // How the gate is mounted does not change the mapping.
    const selected = name.endsWith("Route") ? resultCases : resultCases.slice(0, 1);
    for (const { status, breaks_off, middleware, contentType = "text/plain" } of selected) {
      const gate = new Gate(run.authority, run.tokens.backend);
      const held = await gate.require(operation()).catch((held) => held);
      assert.ok(held instanceof Pending, held);
      const approvalId = held.approval.id;
      await approver.call((approvals, options) =>
        approvals.decide({ approvalId, decision: Decision.APPROVE }, options),
      );
      const app = await start(gate, operation, () => (breaks_off ? BREAK_OFF : status));
      const headers = { "content-type": contentType };
      assert.equal((await fetch(`${app.url}/x`, { method: "DELETE", headers })).status, status);
      app.close();
      // The response does not wait for the report, but this does.
      await gate.close();
      const { result, followUp } = await approver.getApproval({ approvalId });
      assert.equal(OperationResult[result], middleware, `HTTP ${status}`);
      if (result) assert.match(followUp.note, new RegExp(`^HTTP ${status}`));
    }
  });
}

for (const [name, framework] of Object.entries({ fastify, oldestFastify })) {
  test(`${name} executes nothing for a client that has disconnected`, async () => {
    const app = framework();
    const executed = [];
    const sent = new Promise((resolve) => {
      // For example, a hook that stores a session. The response stays unfinished while it runs.
      app.addHook("onSend", async (_request, _reply, content) => {
        await new Promise(setImmediate);
        setImmediate(resolve);
        return content;
      });
    });
    let closed;
    const operation = (request) => {
      closed = once(request.raw.socket, "close");
      return deletion(request);
    };
    class DisconnectingGate extends Gate {
      async require(...parameters) {
        client.destroy();
        await closed;
        return super.require(...parameters);
      }
    }
    const gate = new DisconnectingGate(run.endpoints.server);
    app.delete("/:id", { preHandler: forFastify.gated(gate, operation) }, async (request) =>
      executed.push(request.params.id),
    );
    const { port } = new URL(await app.listen({ port: 0, host: "127.0.0.1" }));
    // A failing test must exit too.
    app.server.unref();
    const client = connect(port, "127.0.0.1");
    client.write("DELETE /the%20approval%20is%20pending HTTP/1.1\r\nHost: x\r\n\r\n");
    await sent;
    for (let turn = 0; turn < 10; turn++) await new Promise(setImmediate);
    assert.deepEqual(executed, []);
    await app.close();
  });
}

for (const [name, start] of Object.entries(applications)) {
  test(`${name} executes nothing if the operation cannot be determined`, async () => {
    const executed = [];
    for (const error of [undefined, null, "route", "router", new Error("no user")]) {
      const app = await start(
        new Gate(run.endpoints.server),
        () => Promise.reject(error),
        () => {
          executed.push(error);
          return 204;
        },
      );
      assert.equal((await fetch(`${app.url}/x`, { method: "DELETE" })).status, 500);
      app.close();
    }
    assert.deepEqual(executed, []);
  });
}

test("close waits for the result of a handler that is still running", async (t) => {
  const gate = new FakeGate();
  let closed;
  const app = await applications.expressRoute(gate, deletion, () => {
    closed = gate.close();
    return 204;
  });
  t.after(() => app.close());
  await fetch(`${app.url}/w1`, { method: "DELETE" });
  gate.approve(gate.approvals[0].id);
  await fetch(`${app.url}/w1`, { method: "DELETE" });
  await closed;
  assert.equal(gate.approvals[0].result, OperationResult.SUCCEEDED);
});

test("close waits for the result of a permit that is still running", async () => {
  const gate = new FakeGate();
  const operation = { workspaceId: "w1", action: "delete_workspace", onBehalfOf: NOBODY };
  await assert.rejects(gate.require(operation), Pending);
  gate.approve(gate.approvals[0].id);
  const permit = await gate.require(operation);
  let closed;
  await permit.run(() => {
    closed = gate.close();
  });
  await closed;
  assert.equal(gate.approvals[0].result, OperationResult.SUCCEEDED);
});

test("a handler without a gate gets no permit", () => {
  assert.throws(() => forExpress.permitOf({}));
});
