// Tests that the middleware reports a success only if the handler wrote all of its Content-Length.

import assert from "node:assert/strict";
import { once } from "node:events";
import { request as httpRequest } from "node:http";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { NOBODY, OperationResult } from "approval-client";
import { gated } from "approval-client/express";
import { FakeGate } from "approval-client/testing";
import express from "express";

const operation = { workspaceId: "w1", action: "delete_workspace", onBehalfOf: NOBODY };

/** Sends one approved request through `before`, the gate, `after` and the handler, and returns its result. */
async function resultOf(t, handler, { method = "DELETE", before = [], after = [] } = {}) {
  const gate = new FakeGate();
  gate.approve((await gate.prepareApproval(operation)).approval.id);
  // Once any header is set, Node also stores the headers of `writeHead`.
  const app = express().disable("x-powered-by");
  const gating = gated(gate, () => operation);
  const server = app.use(...before, gating, ...after, (_request, response) => handler(response)).listen(0, "127.0.0.1");
  t.after(() => server.close());
  await once(server, "listening");

  const client = httpRequest(`http://127.0.0.1:${server.address().port}`, { method, agent: false }).end();
  await once(client, "response");
  client.destroy();
  await gate.close();
  return OperationResult[gate.approvals[0].result];
}

const declarations = {
  setHeader: (response, length) => response.setHeader("Content-Length", length),
  "writeHead with an object": (response, length) => response.writeHead(200, { "Content-Length": length }),
  "writeHead with a list": (response, length) => response.writeHead(200, "OK", ["content-length", String(length)]),
  "writeHead with pairs": (response, length) => response.writeHead(200, [["Content-Length", length]]),
};

/** Writes 7 bytes. */
function writeBody(response) {
  response.write("é");
  response.write(new Uint8Array(2));
  response.write("ff", "hex");
  response.end("é", () => {});
}

for (const [name, declare] of Object.entries(declarations)) {
  test(`${name}: a complete body has succeeded`, async (t) => {
    assert.equal(await resultOf(t, (response) => writeBody(declare(response, 7))), "SUCCEEDED");
  });

  test(`${name}: a body that is one byte short is unknown`, async (t) => {
    assert.equal(await resultOf(t, (response) => writeBody(declare(response, 8))), "UNKNOWN");
  });
}

test("a response to HEAD needs no body", async (t) => {
  const handler = (response) => response.setHeader("Content-Length", 7).end();

  assert.equal(await resultOf(t, handler, { method: "HEAD" }), "SUCCEEDED");
});

test("a 204 needs no body", async (t) => {
  assert.equal(await resultOf(t, (response) => response.writeHead(204, { "Content-Length": 7 }).end()), "SUCCEEDED");
});

test("a refusal with a short body has still failed", async (t) => {
  assert.equal(await resultOf(t, (response) => response.writeHead(404, { "Content-Length": 7 }).end("no")), "FAILED");
});

test("a body that Node rejects is no success", async (t) => {
  t.mock.method(console, "error", () => {});

  assert.equal(await resultOf(t, (response) => response.end({ deleted: true })), "UNKNOWN");
});

/** A middleware that replaces the body with a compressed one, and removes its length. */
function compress(_request, response, next) {
  const { write, end } = response;
  response.end = (body) => {
    response.removeHeader("Content-Length");
    response.setHeader("Content-Encoding", "gzip");
    write.call(response, gzipSync(body));
    return end.call(response);
  };
  next();
}

for (const position of ["before", "after"]) {
  test(`a body that is compressed ${position} the gate has succeeded`, async (t) => {
    const handler = (response) => response.send("deleted".repeat(1000));

    assert.equal(await resultOf(t, handler, { [position]: [compress] }), "SUCCEEDED");
  });
}
