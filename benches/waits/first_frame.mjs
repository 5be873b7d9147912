// Opens each URL from stdin on a phone's screen, and prints the milliseconds until the first frame of the whole page.
// usage: node first_frame.mjs NODE_MODULES CHROMIUM COOKIE
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const [modules, executablePath, cookie] = process.argv.slice(2);
const [name, value] = cookie.split("=");
const { chromium } = createRequire(pathToFileURL(`${modules}/`))("playwright-core");

const args = [
  "--disable-gpu",
  "--disable-background-networking",
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost",
];
const browser = await chromium.launch({ executablePath, args });
const context = await browser.newContext({ viewport: { width: 390, height: 844 } });
await context.addCookies([{ name, value, domain: "localhost", path: "/" }]);
await context.addInitScript(() => {
  // A task that a frame's callback queues runs after that frame's layout and paint.
  globalThis.firstFrame = new Promise((resolve) => {
    const afterFrame = () => setTimeout(() => resolve(performance.now()));
    addEventListener("DOMContentLoaded", () => requestAnimationFrame(afterFrame));
  });
});

// All URLs share a tab, because starting a renderer would hide their differences.
const page = await context.newPage();
for await (const url of createInterface({ input: process.stdin })) {
  await page.goto(url, { timeout: 120_000 });
  const milliseconds = await page.evaluate(() => globalThis.firstFrame);
  if (!(await page.evaluate(() => document.querySelector(".operation") !== null)))
    throw new Error(`${url} shows no request`);
  // The request would otherwise keep updating itself during the next measurement.
  await page.goto(new URL("/", url).href);
  console.log(milliseconds);
}
await browser.close();
