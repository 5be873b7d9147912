// Keeps a page up to date. Everything works without it, too.
import { notice, readChoices, rememberChoices, restoreChoices } from "./forms.js";

const day = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });
const hour = new Intl.DateTimeFormat(undefined, { hour: "numeric", minute: "2-digit", timeZoneName: "short" });

// Shows times in the reader's zone, and names it. The server has written them in UTC. The history keeps that,
// because its filter and the statistics count UTC days.
function localise(page) {
  for (const time of page.querySelectorAll("time:not(.utc time)")) {
    const then = new Date(time.dateTime);
    const isToday = day.format(then) === day.format(new Date());
    if (isToday) time.textContent = `${hour.format(then)} today`;
    else if (time.matches(".in-sentence")) time.textContent = `${hour.format(then)} on ${day.format(then)}`;
    else time.textContent = `${day.format(then)}, ${hour.format(then)}`;
  }
}

const FOCUSABLE = "a, button, input, summary";
const focusKey = (one) => `${one.tagName} ${one.id || one.value || one.getAttribute("href") || one.textContent}`;
const contentHeight = (element) => element.getBoundingClientRect().height - element.clientTop;

// Saves what the user has selected and typed, so that it survives a refresh. The forms are still replaced, because
// a form repeats the warnings, and its buttons may no longer apply.
function keep(main) {
  const choices = readChoices(main);
  const focused = main.contains(document.activeElement) ? document.activeElement : null;

  // A decision names the last run that the reader saw. They may not notice a newer one, so the server must tell them.
  const decided = "input[type=hidden][name=approval]";
  const id = (input) => input.value.split(" ")[0];
  const seen = new Map([...main.querySelectorAll(decided)].map((input) => [id(input), input.value]));

  // A new chunk has only an estimated height, which would move the reader past lines that they haven't read.
  const heights = [...main.querySelectorAll(".chunk")].map(contentHeight);

  return (next) => {
    for (const [index, chunk] of next.querySelectorAll(".chunk").entries())
      if (heights[index] > 0) chunk.style.containIntrinsicHeight = `auto ${heights[index]}px`;
    for (const input of next.querySelectorAll(decided)) input.value = seen.get(id(input)) ?? input.value;
    next.prepend(...main.querySelectorAll("[data-kept]"));
    restoreChoices(next, choices);

    if (!focused?.matches(FOCUSABLE)) return;
    // Never by position, where a key could then select another request, or press another button.
    const same = [...next.querySelectorAll(FOCUSABLE)].find((one) => focusKey(one) === focusKey(focused));
    (same ?? next.querySelector("a"))?.focus({ preventScroll: true });
  };
}

// The content without the notices that only the first response has.
function contentOf(main) {
  const copy = main.cloneNode(true);
  for (const kept of copy.querySelectorAll("[data-kept]")) kept.remove();
  return copy.outerHTML.replace(/>\s+/, ">");
}

const { principal } = document.body.dataset;
let shown = contentOf(document.querySelector("main"));
let saveChoices;

// Why the page must stay as it is, if it must. The server refuses its form, and then offers it again.
function reasonToStay(main, response, page) {
  const current = page.body.dataset.principal;
  if (current && current !== principal)
    return "Somebody else has signed in with this browser. Reload this page to continue under their name.";

  const { checked, drafts } = readChoices(main);
  const needsLogin = response.status === 401 || page.querySelector("[data-needs-login]");
  if (needsLogin && main.querySelector("form") && checked.length + drafts.length > 0)
    return "Your sign-in has expired. When you send this form, you can sign in again without losing it.";
}

// A form that is offered again never changes. It only gets a notice, below it so that its button
// does not move.
function noteClosedRequest(main) {
  if (main.querySelector(".notice.closed")) return;
  const note = Object.assign(notice("A request in this form is no longer pending. "), { className: "notice closed" });
  const link = { href: main.dataset.url, target: "_blank", textContent: "See what happened" };
  note.append(Object.assign(document.createElement("a"), link), " (in a new tab)");
  main.querySelector("form").after(note);
}

// Fetches the page again, and replaces its content if that has changed.
async function update() {
  const response = await fetch(document.querySelector("main").dataset.url ?? url ?? location.href).catch(() => null);
  // Without a session or a role, the answer is a page that says so.
  if (!response || !(response.ok || [401, 403].includes(response.status))) return;
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const next = page.querySelector("main");
  if (!next) return;
  const stops = page.querySelector("#stops");
  localise(stops);
  document.querySelector("#stops").replaceWith(stops);

  // The stop's first page keeps its choices in place while somebody picks one.
  if (next?.dataset.refreshes === "banner") return;

  const main = document.querySelector("main");
  if (main.dataset.refreshes === "notice") {
    if ("closed" in next.dataset) noteClosedRequest(main);
    return;
  }

  main.querySelector(".stays")?.remove();
  const reason = reasonToStay(main, response, page);
  if (reason) {
    // Below the form, so that no button moves.
    const form = main.querySelector("form[method=post], form.selection") ?? main.lastElementChild;
    form.after(Object.assign(notice(reason), { className: "notice stays" }));
    return;
  }

  if (contentOf(next) === shown) return;
  shown = contentOf(next);
  for (const kept of next.querySelectorAll("[data-kept]")) kept.remove();
  const restore = keep(main);
  localise(next);
  main.replaceWith(next);
  document.title = page.title;
  restore(next);
  enhance();
  saveChoices();
}

// Updates run one after the other, so that an older response cannot replace a newer one. At most one waits.
let running = Promise.resolve();
let waiting;
function refresh() {
  waiting ??= running.then(() => {
    waiting = undefined;
    running = update().catch(reportError);
    return running;
  });
  return waiting;
}

const { changes, refreshes, remembers, waits, url } = document.querySelector("main").dataset;
// The list changes only when the user asks, because a row that moves just before a tap could cause
// the wrong decision.
const isList = waits !== undefined;
let source,
  after = changes,
  count = 0;

// Shows the number of changes above the list. Without an open stream, nobody knows whether there are any.
function announce({ hasFailed = false } = {}) {
  const link = document.querySelector(".news a");
  if (!link) return;
  if (count > 0) link.textContent = `Show ${count} ${count === 1 ? "update" : "updates"}`;
  else link.textContent = source?.readyState === EventSource.OPEN ? "Up to date" : "Refresh";
  link.classList.toggle("has-news", count > 0 || hasFailed);
}

async function load(event) {
  if (!event.target.closest(".news a")) return;
  event.preventDefault();
  await refresh();
  after = document.querySelector("main").dataset.changes ?? after;
  count = 0;
  listen();
}

// Only a visible page listens: browsers allow few connections to one server.
function listen() {
  source?.close();
  source = null;
  announce();
  if (document.hidden) return;

  source = new EventSource(after);
  source.onmessage = ({ data, lastEventId }) => {
    if (!isList) return refresh();
    count += Number(data);
    announce();
    const next = new URL(after, location);
    next.searchParams.set("after", lastEventId);
    after = next.href;
  };

  // Changes may have been missed while disconnected. The list resumes after the last change that it
  // knows.
  source.onopen = isList ? () => announce() : refresh;

  // The browser reconnects after a lost connection, but not after an error response from the server
  // or a proxy.
  source.onerror = ({ target }) => {
    announce({ hasFailed: true });
    if (target.readyState !== EventSource.CLOSED) return;
    // If the session has ended, the new page says so.
    if (!isList) refresh();
    setTimeout(listen, 5_000);
  };
}

// Ignores a click on a decision that follows another click within a second, because it may have
// been meant for another page. The stylesheet covers the first second of this one.
const PAUSE_MS = 1000;
const TOO_SOON = "Too soon after your last click. Wait a second.";
let last = -Infinity;

// A line below the buttons runs out when they work again.
function showPause() {
  for (const buttons of document.querySelectorAll(".buttons"))
    buttons.animate({ scale: ["1 1", "0 1"] }, { id: "pause", duration: PAUSE_MS, pseudoElement: "::after" });
}

// While the stylesheet disables the buttons, a click goes through them, so its target is no help.
function pressedButtons({ clientX, clientY }) {
  const controls = [...document.querySelectorAll(".buttons :is(summary, button:not([type=button]))")];
  const pressed = controls.find((control) => {
    const { left, right, top, bottom } = control.getBoundingClientRect();
    return control.checkVisibility() && left <= clientX && clientX <= right && top <= clientY && clientY <= bottom;
  });
  return pressed?.closest(".buttons");
}

addEventListener(
  "click",
  (event) => {
    document.querySelector(".too-soon")?.remove();
    const isPointer = event.detail > 0;
    const isHasty = isPointer && event.timeStamp - last < PAUSE_MS;
    if (isHasty && event.target.closest(".buttons")) event.preventDefault();

    const buttons = isPointer ? pressedButtons(event) : undefined;
    const isIgnored = buttons && (event.defaultPrevented || getComputedStyle(buttons).pointerEvents === "none");
    if (isIgnored) buttons.append(Object.assign(notice(TOO_SOON), { className: "too-soon" }));

    // Opening the note or the reasons, or choosing one, loads no other page.
    if (event.target.closest(".common-reasons, .choice > :not([open]) > summary, .approval-note summary")) return;
    last = event.timeStamp;
    showPause();
  },
  true,
);

// "Select all" and "Select anyway" skip the flagged requests. They need this script: as links, they would make the
// Back button select all again, including new requests.
const SELECT_BUTTONS = ".select-all, .select-anyway";

function checkboxesOf(button) {
  const rows = button.matches(".select-anyway") ? "li:not(.is-flagged)" : "li.is-routine";
  return [...document.querySelectorAll(`.compact > ${rows} input[type=checkbox]`)];
}

function enhance() {
  for (const hint of document.querySelectorAll(".keys")) hint.hidden = false;
  for (const button of document.querySelectorAll(SELECT_BUTTONS))
    button.textContent = checkboxesOf(button).every((box) => box.checked) ? "Clear selection" : button.dataset.label;
}

addEventListener("change", enhance);
addEventListener("click", (event) => {
  const account = document.querySelector(".account");
  if (account && !account.contains(event.target)) account.open = false;
  const button = event.target.closest(SELECT_BUTTONS);
  if (!button) return;
  const boxes = checkboxesOf(button);
  const selects = !boxes.every((box) => box.checked);
  for (const box of selects ? boxes : document.querySelectorAll(".compact input:checked")) box.checked = selects;
  enhance();
});

// The browser's search selects a match and jumps to it. If the chunk above then grew, the match would leave the screen.
document.addEventListener("selectionchange", () => {
  const line = getSelection().anchorNode?.parentElement?.closest(".code-line");
  const above = line?.parentElement.previousElementSibling;
  if (!above?.matches(".deferred")) return;
  above.classList.remove("deferred");
  line.scrollIntoView({ block: "nearest" });
});

// Opens the next or previous request beside the list. On other pages, moves the focus to it.
function move(step) {
  const beside = [...document.querySelectorAll(".queue .requests a[href^='/approvals/']")];
  if (beside.length > 0) {
    // Leaving the page would lose a reason that the reader has started.
    if ([...document.querySelectorAll("textarea")].some((area) => area.value)) return;
    const current = beside.findIndex((link) => link.pathname === location.pathname);
    if (current >= 0) return beside[current + step]?.click();
    // A decided request has left the list, so its place is just above the next request.
    const next = document.querySelector(".next a");
    if (!next) return beside[0].click();
    return (step > 0 ? next : beside[beside.findIndex((link) => link.href === next.href) - 1])?.click();
  }
  const links = [...document.querySelectorAll("main :is(.requests, .history) :is(.line, .members) a")];
  const focused = links.indexOf(document.activeElement.closest("li, tr")?.querySelector("a"));
  links[focused < 0 ? 0 : focused + step]?.focus();
}

// No key decides anything.
const SHORTCUTS = {
  j: () => move(1),
  k: () => move(-1),
  x: () => document.activeElement.closest("li")?.querySelector("input[type=checkbox]")?.click(),
  "/": () => document.querySelector("input[type=search]")?.focus(),
};

addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("textarea, select, input:not([type=checkbox])");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || !SHORTCUTS[event.key]) return;
  event.preventDefault();
  SHORTCUTS[event.key]();
});

const queue = document.querySelector(".queue");
const nextRequest = document.querySelector(".next a")?.href;
const currentRow =
  queue?.querySelector("[aria-current]") ??
  [...document.querySelectorAll(".queue .requests a")].find((link) => link.href === nextRequest);
if (currentRow)
  queue.scrollTop =
    currentRow.getBoundingClientRect().bottom - queue.getBoundingClientRect().top - queue.clientHeight * 0.7;

// The response to a form has the form's URL, which cannot be fetched. A form that is offered again
// keeps that URL, so that a reload sends it again.
if ((changes && refreshes !== "notice") || remembers !== undefined)
  saveChoices = rememberChoices(principal, url?.split("?")[0] === location.pathname ? undefined : url);
enhance();
localise(document);
if (changes) {
  listen();
  document.addEventListener("visibilitychange", listen);
  if (isList) {
    document.addEventListener("click", load);
  } else {
    // Keeps the remaining time up to date.
    setInterval(() => document.hidden || refresh(), 60_000);
  }
}
