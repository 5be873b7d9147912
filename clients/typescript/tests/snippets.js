// Compiles snippets of the README, verbatim, to the programs snippets/NAME.mjs. Only the server,
// the token and the port differ.
// usage: snippets.js NAME...

import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { run } from "./run.js";

const importing = (model) => `// @ts-ignore It has no types.\nimport { ${model} as model } from "../tests/model.js";\n`;

/** The lines above each snippet, in the order of the README. */
const above = {
  example: "",
  express: "",
  ai: importing("model"),
  mastra: importing("modelForMastra"),
  follow: "",
  tenants: "",
};

const readme = readFileSync("node_modules/approval-client/README.md", "utf8")
  .replaceAll("https://approvals.example.com:50051", run.authority)
  .replaceAll("/run/secrets/token", run.tokens.backend)
  .replace("listen(3000)", 'listen(Number(process.env["PORT"]), "127.0.0.1")');
mkdirSync("snippets");
for (const [index, [, snippet]] of [...readme.matchAll(/```ts\n(.*?)```/gs)].entries()) {
  const [name, lines] = Object.entries(above)[index];
  writeFileSync(`snippets/${name}.mts`, lines + snippet);
}
const files = process.argv.slice(2).map((name) => `snippets/${name}.mts`);
const compiler = [
  "../node_modules/typescript/bin/tsc",
  "--ignoreConfig",
  "--strict",
  "--skipLibCheck",
  "--module",
  "nodenext",
];
const types = ["--types", "node", "--typeRoots", "../node_modules/@types", "--target", "es2025"];
execFileSync("node", [...compiler, ...types, ...files], { stdio: "inherit" });
