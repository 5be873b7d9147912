// Calls a function of a snippet for each argument, and prints the results. Then it kills itself.
// usage: step.js SNIPPET FUNCTION JSON...

import { writeSync } from "node:fs";

const [snippet, name, ...all] = process.argv.slice(2);
const functions = await import(`../snippets/${snippet}.mjs`);
const results = [];
for (const argument of all) {
  const result = await functions[name](JSON.parse(argument));
  const { runId, finishReason, text } = result.result ?? result;
  results.push(Array.isArray(result) ? result : { runId, finishReason, text });
}
writeSync(3, JSON.stringify(results));
process.kill(process.pid, "SIGKILL");
