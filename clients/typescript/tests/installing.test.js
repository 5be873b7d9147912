// Tests the package in apps with other tools than ours.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";

/** Creates an app with the package and these files. Returns a function that runs a command in it. */
function appWith(files) {
  const cwd = mkdtempSync("app-");
  cpSync("node_modules/approval-client", join(cwd, "node_modules/approval-client"), { recursive: true });
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(cwd, name)), { recursive: true });
    writeFileSync(join(cwd, name), content);
  }
  return (command, ...args) => execFileSync(command, args, { cwd, stdio: "pipe", encoding: "utf8" });
}

for (const [version, isSupported] of Object.entries({
  "6.0.0": false,
  "7.1.4": false,
  "7.1.10": true,
  "8.0.0": false,
})) {
  test(`only approval-client/ai checks the version of AI SDK ${version}`, () => {
    const run = appWith({
      "package.json": JSON.stringify({ dependencies: { ai: version, "approval-client": "*" } }),
      "node_modules/ai/package.json": JSON.stringify({ name: "ai", version }),
    });
    // This fails if the peer dependency is not met.
    run("npm", "ls", "ai");
    const load = (module) => run("node", "--input-type=module", "--eval", `import "${module}"`);
    load("approval-client");
    if (isSupported) load("approval-client/ai");
    else assert.throws(() => load("approval-client/ai"), new RegExp(`but ${version} is installed`));
  });
}

test("Jest runs FakeGate with the settings of the README", () => {
  const modules = process.env.TEST_MODULES;
  const [, settings] = readFileSync("node_modules/approval-client/README.md", "utf8").match(/```json\n(.*?)```/s);
  const run = appWith({
    "package.json": "{}",
    "jest.config.json": settings,
    "gate.test.js": `
      const { Pending } = require("approval-client");
      const { FakeGate } = require("approval-client/testing");

      test("an approved operation runs", async () => {
        const gate = new FakeGate();
        // Node.js creates this object outside Jest's sandbox.
        const context = await new Response('{"force": true}').json();
        const operation = { workspaceId: "w1", action: "delete_workspace", onBehalfOf: "sam", context };
        await expect(gate.require(operation)).rejects.toBeInstanceOf(Pending);
        gate.approve(gate.approvals[0].id);
        const permit = await gate.require(operation);
        expect(await permit.run(() => "deleted")).toBe("deleted");
      });`,
  });
  run("env", `NODE_PATH=${modules}`, join(modules, ".bin/jest"), "--cacheDirectory=cache");
});
