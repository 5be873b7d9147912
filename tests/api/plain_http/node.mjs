// Calls the authority with Connect's client for Node.js. Prints what it gets as JSON.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const [modules, descriptors, url, token, httpVersion] = process.argv.slice(2);
const require = createRequire(pathToFileURL(`${modules}/`));
const { createFileRegistry, fromBinary, toJson } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const { createClient, Code } = require("@connectrpc/connect");
const { createConnectTransport, compressionGzip } = require("@connectrpc/connect-node");

const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(descriptors)));
const service = registry.getService("approvals.v1.ApprovalService");
const authenticate = (next) => (request) => {
  request.header.set("authorization", `Bearer ${token}`);
  return next(request);
};
const results = [];
for (const useBinaryFormat of [true, false]) {
  const client = createClient(
    service,
    createConnectTransport({
      baseUrl: url,
      httpVersion,
      useBinaryFormat,
      interceptors: [authenticate],
      sendCompression: compressionGzip,
      compressMinBytes: 0,
    }),
  );
  const operation = { workspaceId: "w1", action: "delete_workspace", context: { force: true } };
  const response = await client.requireApproval(operation, { timeoutMs: 5_000 });
  results.push(toJson(service.method.requireApproval.output, response, { registry }).outcome);
  try {
    await client.requireApproval({ action: "delete_workspace" });
  } catch (error) {
    results.push(Code[error.code], error.details.map((detail) => detail.type).join(" "));
  }
  try {
    for await (const message of client.watchApprovals({})) results.push(message);
  } catch (error) {
    results.push(Code[error.code]);
  }
}
console.log(JSON.stringify(results));
