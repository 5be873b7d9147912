// The official MCP client, driven by lines of JSON on stdin. It starts the server of the settings in its arguments.
// A line with `params` calls a tool, and a line with `cancel` aborts the call with that id. Results are printed like JSON-RPC responses.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const [modules, settings, root] = process.argv.slice(2);
const require = createRequire(pathToFileURL(`${modules}/`));
const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
const { StdioClientTransport } = require("@modelcontextprotocol/sdk/client/stdio.js");
const { ListRootsRequestSchema } = require("@modelcontextprotocol/sdk/types.js");

const client = new Client({ name: "test", version: "1" }, { capabilities: { roots: {} } });
client.setRequestHandler(ListRootsRequestSchema, () => ({ roots: [{ uri: pathToFileURL(root).href, name: "root" }] }));
await client.connect(new StdioClientTransport(JSON.parse(settings)));
await client.listTools();

const print = (message) => console.log(JSON.stringify(message));
const calls = new Map();
for await (const line of createInterface({ input: process.stdin })) {
  const { id, params, cancel } = JSON.parse(line);
  if (cancel) {
    calls.get(cancel).abort();
    continue;
  }
  calls.set(id, new AbortController());
  client.callTool(params, undefined, { signal: calls.get(id).signal }).then(
    (result) => print({ id, result }),
    (error) => print({ id, error: error.message }),
  );
}
await client.close();
