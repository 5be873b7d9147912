// The TypeScript SDK with its extension for tasks. For each call on stdin, it prints the task's status and then the result.
// usage: node task_client.mjs NODE_MODULES COMMAND...
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const [modules, command, ...args] = process.argv.slice(2);
const load = (path) => import(pathToFileURL(`${modules}/@modelcontextprotocol/${path}`));
const { Client } = await load("client/dist/index.mjs");
const { StdioClientTransport } = await load("client/dist/stdio.mjs");
const { createTaskSessionFromClient, resultFromTaskOutcome } = await load("ext-tasks/dist/client/index.js");

const clientInfo = { name: "test", version: "1" };
const client = new Client(clientInfo, { versionNegotiation: { mode: "auto" } });
const transport = new StdioClientTransport({ command, args });
await client.connect(transport);

// ext-tasks 0.2.3 leaves it to its host to send the requests of MCP 2026-07-28.
const print = (text) => console.log(JSON.stringify(text));
const open = new Map();
const toClient = transport.onmessage;
transport.onmessage = (message) => {
  if (message.result?.resultType === "task") print(message.result.statusMessage);
  (open.get(message.id) ?? toClient)(message);
};
async function rawDispatch(request) {
  const id = `raw-${open.size}`;
  const { promise, resolve } = Promise.withResolvers();
  open.set(id, resolve);
  await transport.send({ jsonrpc: "2.0", id, ...request });
  const { result, error } = await promise;
  return error ? { kind: "error", error } : { kind: "result", result };
}

const v2RequestFraming = { protocolVersion: "2026-07-28", clientInfo, clientCapabilities: {} };
const session = createTaskSessionFromClient(client, { endpointId: "test", rawDispatch, v2RequestFraming });
for await (const line of createInterface({ input: process.stdin })) {
  const call = JSON.parse(line);
  const execution = await session.callTool(call.name, call.arguments);
  const { outcome } = await execution.settle();
  print(resultFromTaskOutcome(outcome).content[0].text);
}
await session.close();
await client.close();
