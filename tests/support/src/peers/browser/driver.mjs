// Runs a browser until stdin ends, and prints the path of a socket. Each connection to it gets a page in a context of its own.
// Its first line has the settings of the context. Each further line is the body of an async function, as JSON. The driver
// responds with a line that has the result, or the error.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const [folder, chromium] = process.argv.slice(2);
const require = createRequire(pathToFileURL(`${folder}/`));
const { chromium: launcher } = require("playwright-core");
const axe = readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");
const AsyncFunction = (async () => {}).constructor;

// Nothing but the test's own servers can be reached.
const args = [
  "--disable-gpu",
  "--disable-quic",
  "--disable-background-networking",
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost",
];
const browser = await launcher.launch({ executablePath: chromium, args });

// Playwright disables the back-forward cache, and the headless shell needs a switch for it. The feature lets it keep
// pages with `no-store`, as Chrome does.
function launchWithCache() {
  const cache = [
    "--enable-bfcache",
    "--enable-features=CacheControlNoStoreEnterBackForwardCache:level/restore-unless-cookie-change",
  ];
  const ignoreDefaultArgs = ["--disable-back-forward-cache"];
  return launcher.launch({ executablePath: chromium, args: [...args, ...cache], ignoreDefaultArgs });
}

// Chromium builds the whole accessibility tree only if it believes that a screen reader is running.
function launchWithScreenReader() {
  return launcher.launch({ executablePath: chromium, args: [...args, "--force-renderer-accessibility"] });
}

// Puppeteer's own click waits for an IntersectionObserver, which Firefox never calls while scripts are off.
async function clickWithoutScript(page, selector) {
  const [x, y] = await page.evaluate((selector) => {
    const element = document.querySelector(selector);
    element.scrollIntoView({ block: "center" });
    const { x, y, width, height } = element.getBoundingClientRect();
    return [x + width / 2, y + height / 2];
  }, selector);
  await page.mouse.click(x, y);
}

// Returns a page, its context, and what to close afterwards. Playwright cannot drive a stock Firefox, so that page is
// Puppeteer's, which uses WebDriver BiDi.
async function open({ firefox, backForwardCache, screenReader, ...settings }) {
  if (firefox) {
    const own = await require("puppeteer-core").launch({
      browser: "firefox",
      executablePath: firefox,
      timeout: 120_000,
      extraPrefsFirefox: { "javascript.enabled": settings.javaScriptEnabled ?? true, "network.dns.disabled": true },
    });
    const page = await own.newPage();
    if (settings.javaScriptEnabled === false) page.click = (selector) => clickWithoutScript(page, selector);
    return { page, context: own.defaultBrowserContext(), owned: own };
  }

  let own;
  if (backForwardCache) own = await launchWithCache();
  else if (screenReader) own = await launchWithScreenReader();
  const context = await (own ?? browser).newContext(settings);
  context.setDefaultTimeout(60_000);
  return { page: await context.newPage(), context, owned: own ?? context };
}

// The rules of WCAG 2.2 that a page breaks.
async function violations(page) {
  // The page's policy forbids scripts of others, so this one comes through the debugger.
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(axe);
  const found = await page.evaluate(async () => (await globalThis.axe.run({ resultTypes: ["violations"] })).violations);
  return found.map((one) => `${one.id}: ${one.nodes.map((node) => node.html).join(" ")}`);
}

async function serve(test) {
  let context, page, owned;
  try {
    for await (const line of createInterface({ input: test })) {
      if (!context) {
        ({ page, context, owned } = await open(JSON.parse(line)));
        continue;
      }
      let answer;
      try {
        const run = new AsyncFunction("page", "context", "violations", JSON.parse(line));
        answer = { result: (await run(page, context, () => violations(page))) ?? null };
      } catch (error) {
        answer = {
          error: `${error.stack}\n${page.url()}\n${await page.evaluate("document.body.innerText").catch(() => "")}`,
        };
      }
      test.write(`${JSON.stringify(answer)}\n`);
    }
  } finally {
    test.destroy();
    // After the last test, the browser may be closing already.
    await owned?.close().catch(() => {});
  }
}

// A fault of one test must not end the browser of the others.
process.on("unhandledRejection", console.error);
const socket = `${tmpdir()}/browser-${process.pid}`;
const server = createServer((test) => serve(test.on("error", console.error))).listen(socket, () => console.log(socket));
for await (const _ of process.stdin);
server.close();
await browser.close();
