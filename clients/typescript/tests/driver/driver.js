// Runs the commands on its input. See "Behind load balancers" in ../../../conformance/README.md.

import { createInterface } from "node:readline";
import { Gate, NOBODY, Pending, WatchStart } from "approval-client";

const gates = new Map();
const subscriptions = new Map();

function gateFor(settings) {
  const { url, token_file: tokenFile, ca, cert, key, deadline, wait } = settings;
  const name = JSON.stringify(settings);
  if (!gates.has(name)) gates.set(name, new Gate(url, tokenFile, { tlsFiles: { ca, cert, key }, deadline, wait }));
  return gates.get(name);
}

const calls = {
  async require(gate, workspaceId) {
    await gate.require({ workspaceId, action: "delete_workspace", onBehalfOf: NOBODY });
    return "permitted";
  },

  async next_event(gate, workspace) {
    if (!subscriptions.has(workspace)) {
      const subscription = gate.subscribe({ start: WatchStart.OLDEST, workspaceIds: [workspace] });
      subscriptions.set(workspace, subscription[Symbol.asyncIterator]());
    }
    for (;;) {
      const { message } = (await subscriptions.get(workspace).next()).value;
      if (message.case === "event") return String(message.value.type);
    }
  },
};

console.log("ready");
for await (const line of createInterface({ input: process.stdin })) {
  const { id, call, gate, workspace } = JSON.parse(line);
  calls[call](gateFor(gate), workspace)
    .catch((error) => (error instanceof Pending ? "pending" : String(error)))
    .then((result) => console.log(JSON.stringify({ id, result })));
}
process.exit();
