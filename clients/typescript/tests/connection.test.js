// The connections of a gate, against a server that the test controls.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http2";
import { createServer as createTcpServer } from "node:net";
import { test } from "node:test";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { ApprovalService, Gate, WatchStart } from "approval-client";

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

test("the address that dev exports needs no scheme", async (t) => {
  const routes = (router) => router.service(ApprovalService, { getStatus: () => ({ principal: "backend" }) });
  const server = createServer(connectNodeAdapter({ routes }));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const gate = new Gate(`127.0.0.1:${server.address().port}`, undefined, { deadline: 60 });
  t.after(() => {
    gate.close();
    server.close();
  });

  assert.equal((await gate.getStatus()).principal, "backend");
});

test("a slow TLS handshake is not abandoned", async (t) => {
  const server = createTcpServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const gate = new Gate(`https://127.0.0.1:${server.address().port}`, undefined, { deadline: 60 });
  t.after(() => {
    gate.close();
    server.close();
  });

  gate.getStatus().catch(() => {});
  const [socket] = await once(server, "connection");
  await assert.rejects(once(socket.resume(), "close", { signal: AbortSignal.timeout(3000) }), { name: "AbortError" });
  socket.destroy();
});

/** How many bytes a server may send on the first stream and on its connection, without waiting for the client. */
async function openingWindows(t, start) {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const gate = new Gate(`http://127.0.0.1:${server.address().port}`);
  t.after(() => {
    gate.close();
    server.close();
  });

  start(gate).catch(() => {});
  const [stream] = await once(server, "stream");
  // Node.js may send the connection's window after the request, in the same packet.
  await once(stream.resume(), "end");
  const { remoteSettings, state } = stream.session;
  return { stream: remoteSettings.initialWindowSize, connection: state.remoteWindowSize };
}

test("a page of a list takes one round trip", async (t) => {
  // The server's largest page is a little over 1 MiB.
  const PAGE_BYTES = 2 * 1024 * 1024;
  const windows = await openingWindows(t, (gate) => Array.fromAsync(gate.listApprovals()));
  assert.ok(Math.min(windows.stream, windows.connection) >= PAGE_BYTES, JSON.stringify(windows));
});

test("a subscription has a window of 64 KiB", async (t) => {
  const windows = await openingWindows(t, (gate) => Array.fromAsync(gate.subscribe({})));
  assert.equal(windows.stream, 64 * 1024);
});

test("a slow subscriber gets the whole snapshot, even if its stream ends meanwhile", async (t) => {
  const PENDING = 400;
  const sessions = [];
  async function* watchApprovals({ afterCursor }) {
    if (afterCursor === "") {
      // Much more than the stream's flow-control window.
      const value = { reason: "x".repeat(2000) };
      for (let sent = 0; sent < PENDING; sent++) yield { message: { case: "pendingApproval", value } };
    }
    yield { message: { case: "bookmark", value: {} }, cursor: `${afterCursor}c` };
  }
  const routes = (router) => router.service(ApprovalService, { watchApprovals });
  const adapter = connectNodeAdapter({ routes, acceptCompression: [] });
  const server = createServer(adapter).on("session", (session) => sessions.push(session));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const gate = new Gate(`http://127.0.0.1:${server.address().port}`);
  t.after(() => {
    gate.close();
    server.close();
  });

  const subscription = gate.subscribe({ start: WatchStart.PENDING });
  const cursors = [];
  for await (const { cursor } of subscription) {
    if (cursors.push(cursor) === 1) sessions[0].destroy();
    if (cursor === "cc") break;
  }
  assert.equal(subscription.snapshotCount, 1);
  assert.deepEqual(cursors, [...Array(PENDING).fill(""), "c", "cc"]);
});

test("close ends calls at once, and waits a limited time for reports", { timeout: 120_000 }, async (t) => {
  const reportResult = ({ approvalId }, { signal }) =>
    approvalId === "stuck" ? once(signal, "abort") : { approval: { id: approvalId } };
  const routes = (router) => router.service(ApprovalService, { reportResult, getStatus: () => ({}) });
  const server = createServer(connectNodeAdapter({ routes }));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const gate = new Gate(`http://127.0.0.1:${server.address().port}`, undefined, { deadline: 60 });

  const calls = Promise.allSettled([
    gate.getStatus(),
    gate.withToken("user").reportResult({ approvalId: "answered" }),
    gate.reportResult({ approvalId: "stuck" }),
  ]);
  await gate.close();
  const outcomes = (await calls).map(({ value, reason }) => value?.id ?? reason?.message);
  assert.deepEqual(outcomes, ["the gate is closed", "answered", "the gate is closed"]);
});
