// The connections of a gate, against a server that the test controls.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http2";
import { test } from "node:test";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { ApprovalService, Gate } from "approval-client";

test("calls share a connection, and finish on it when the server drains", { timeout: 120_000 }, async (t) => {
  const sessions = [];
  const getStatus = ({ namespace }) => {
    if (namespace === "drain") sessions[0].close();
    return { principal: `connection ${sessions.length}` };
  };
  const routes = (router) => router.service(ApprovalService, { getStatus });
  const server = createServer(connectNodeAdapter({ routes })).on("session", (session) => sessions.push(session));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const gate = new Gate(`http://127.0.0.1:${server.address().port}`, undefined, { deadline: 60 });
  t.after(() => {
    gate.close();
    server.close();
  });
  const connection = async (namespace) => (await gate.getStatus({ namespace })).principal;

  assert.deepEqual(await Promise.all([connection(), connection()]), ["connection 1", "connection 1"]);
  // The second ping shows that the answer to the first kept the idle connection open.
  await once(sessions[0], "ping");
  await once(sessions[0], "ping");
  assert.equal(await connection("drain"), "connection 1");
  assert.equal(await connection(), "connection 2");
  gate.close();
  await once(sessions[1], "close");
});
