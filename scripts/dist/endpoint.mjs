// An endpoint that deletes folders, gated by the installed package. See scripts/dist/test.
// usage: endpoint.mjs PORT FOLDER AUTHORITY TOKEN_FILE
import { rmdir } from "node:fs/promises";
import { createServer } from "node:http";
import { ApprovalError, Gate, NOBODY, Pending } from "approval-client";

const [port, folder, authority, tokenFile] = process.argv.slice(2);
const gate = new Gate(authority, tokenFile);

createServer(async (request, response) => {
  const operation = {
    workspaceId: request.url.slice(1),
    action: "delete_workspace",
    onBehalfOf: NOBODY,
    reason: "a test",
  };
  try {
    const permit = await gate.require(operation);
    await permit.run(() => rmdir(folder + request.url));
    response.writeHead(200).end("deleted");
  } catch (error) {
    if (error instanceof Pending) response.writeHead(202).end(error.approval.id);
    else if (error instanceof ApprovalError) response.writeHead(503).end(error.message);
    else throw error;
  }
}).listen(Number(port), "127.0.0.1");
