// Keeps a page up to date. Everything works without it, too.
// biome-ignore lint/suspicious/noRedundantUseStrict: The page loads this as a classic script, not as a module.
"use strict";

const day = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });
const hour = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

// Shows times in the reader's time zone. The server has written them in UTC.
function localise(page) {
  for (const time of page.querySelectorAll("time")) {
    const then = new Date(time.dateTime);
    const isToday = day.format(then) === day.format(new Date());
    if (time.closest(".history .age")) time.textContent = hour.format(then);
    else if (isToday) time.textContent = `${hour.format(then)} today`;
    else if (time.matches(".in-sentence")) time.textContent = `${hour.format(then)} on ${day.format(then)}`;
    else time.textContent = `${day.format(then)}, ${hour.format(then)}`;
  }
}

// Groups the history by the reader's days. The server has grouped it by UTC days.
function regroup(table) {
  const days = [...table.tBodies];
  let body;
  for (const row of table.querySelectorAll("tr:has(time)")) {
    const name = day.format(new Date(row.querySelector("time").dateTime));
    if (body?.rows[0].textContent !== name) {
      body = table.createTBody();
      body.append(days[0].rows[0].cloneNode(true));
      body.querySelector("th").textContent = name;
    }
    body.append(row);
  }
  for (const old of days) old.remove();
}

// Revoking, lifting and reporting share a field, so the form's button tells them apart.
function purposeOf(area) {
  return area.dataset.purpose ?? area.form.querySelector("[name=change]")?.value ?? area.id;
}

// Keeps a text whose form is gone, so that it can be copied, and further keys don't act as shortcuts.
function addUnsentField(main, purpose) {
  const area = document.createElement("textarea");
  area.dataset.purpose = purpose;
  const label = Object.assign(document.createElement("label"), { className: "card decide" });
  label.append("The page has changed, and the form is gone. Your text:", area);
  (main.querySelector(".operation") ?? main.lastElementChild).after(label);
  return area;
}

// An objection that a colleague's approval has overtaken becomes the reason for revoking that approval.
function findField(main, purpose) {
  const areas = [...main.querySelectorAll("textarea")];
  const same = areas.find((area) => purposeOf(area) === purpose);
  if (same || !["reason", "question"].includes(purpose)) return same;
  return areas.find((area) => purposeOf(area) === "revoke");
}

// Saves texts and the caret. Their forms are still replaced, because a form repeats the warnings, and its buttons
// may no longer apply.
function keepDrafts(main) {
  const focused = document.activeElement;
  const drafts = [...main.querySelectorAll("textarea")].filter((area) => area.value || area === focused);
  // If two texts compete for a field, the one that is being typed gets it.
  drafts.sort((a, b) => (b === focused) - (a === focused));

  return (next) => {
    const filled = new Set();
    for (const draft of drafts) {
      const purpose = purposeOf(draft);
      let area = findField(next, purpose);
      if (!area || filled.has(area)) area = addUnsentField(next, purpose);
      filled.add(area);
      area.value = draft.value;

      const hasMoved = area.id !== draft.id;
      if (hasMoved || draft === focused) area.closest("details")?.setAttribute("open", "");
      if (draft !== focused) continue;
      area.focus({ preventScroll: !hasMoved });
      area.setSelectionRange(draft.selectionStart, draft.selectionEnd, draft.selectionDirection);
    }
  };
}

// Saves what the user has selected and typed, so that it survives a refresh.
function keep(main) {
  const checked = new Set([...main.querySelectorAll("input:checked")].map((input) => input.value));
  const restoreDrafts = keepDrafts(main);
  // By label, because a new verdict's note would shift the positions, and could swap Deny for Approve.
  const open = new Set([...main.querySelectorAll("[open] > summary")].map((summary) => summary.textContent));

  const focused = main.contains(document.activeElement) ? document.activeElement : null;
  const place = focused && [...main.querySelectorAll("a, button, input, textarea, summary")].indexOf(focused);
  const key = focused && (focused.id || focused.value || focused.getAttribute("href"));

  // A decision names the last run that the reader saw. They may not notice a newer one, so the server must tell them.
  const decided = "input[type=hidden][name=approval]";
  const id = (input) => input.value.split(" ")[0];
  const seen = new Map([...main.querySelectorAll(decided)].map((input) => [id(input), input.value]));

  return (next) => {
    for (const input of next.querySelectorAll(decided)) input.value = seen.get(id(input)) ?? input.value;
    for (const input of next.querySelectorAll("input[type=checkbox]")) input.checked = checked.has(input.value);
    for (const summary of next.querySelectorAll("summary")) summary.parentNode.open = open.has(summary.textContent);
    restoreDrafts(next);

    if (!focused || focused.matches("textarea")) return;
    const all = [...next.querySelectorAll("a, button, input, textarea, summary")];
    const same = all.find((one) => (one.id || one.value || one.getAttribute("href")) === key);
    (same ?? all[place] ?? all[0])?.focus({ preventScroll: true });
  };
}

let shown = document.querySelector("main").outerHTML;

// Fetches the page again, and replaces its content if that has changed.
async function refresh() {
  const response = await fetch(location.href).catch(() => null);
  // Without a session or a role, the answer is a page that says so.
  if (!response || !(response.ok || [401, 403].includes(response.status))) return;
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const next = page.querySelector("main");
  const stops = page.querySelector("#stops");
  localise(stops);
  document.querySelector("#stops").replaceWith(stops);
  // The stop's first page keeps its choices in place while somebody picks one.
  if (!next || next.outerHTML === shown || next.dataset.refreshes === "banner") return;
  shown = next.outerHTML;
  const main = document.querySelector("main");
  const restore = keep(main);
  localise(next);
  main.replaceWith(next);
  document.title = page.title;
  restore(next);
  enhance();
}

const { changes, waits } = document.querySelector("main").dataset;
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

// Ignores a click on a decision that follows another click within a second: it may have been meant for another page. The stylesheet covers the
// first second of this one.
let last = -Infinity;
addEventListener(
  "click",
  (event) => {
    const isHasty = event.detail > 0 && event.timeStamp - last < 1000;
    if (isHasty && event.target.closest(".buttons")) event.preventDefault();
    // Opening the note or the reasons, or choosing one, loads no other page.
    if (!event.target.closest(".common-reasons, .deny:not([open]) > summary, .approval-note summary"))
      last = event.timeStamp;
  },
  true,
);

// Fills in a common reason without focusing the field, which would open a phone's keyboard.
addEventListener("click", ({ target }) => {
  if (target.matches(".common-reasons button")) target.form.elements.reason.value = target.textContent;
});

// "Select all" and "Select anyway" are links, so that they work without this script. Both skip the flagged requests.
const SELECT_LINKS = ".select-all, .select-anyway";

function checkboxesOf(link) {
  const rows = link.matches(".select-anyway") ? "li:not(.is-flagged)" : "li.is-routine";
  return [...document.querySelectorAll(`.compact > ${rows} input[type=checkbox]`)];
}

function enhance() {
  for (const hint of document.querySelectorAll(".keys")) hint.hidden = false;
  for (const link of document.querySelectorAll(SELECT_LINKS))
    link.textContent = checkboxesOf(link).every((box) => box.checked) ? "Clear selection" : link.dataset.label;
}

addEventListener("change", enhance);
addEventListener("click", (event) => {
  const account = document.querySelector(".account");
  if (account && !account.contains(event.target)) account.open = false;
  const link = event.target.closest(SELECT_LINKS);
  if (!link) return;
  event.preventDefault();
  const boxes = checkboxesOf(link);
  const selects = !boxes.every((box) => box.checked);
  for (const box of selects ? boxes : document.querySelectorAll(".compact input:checked")) box.checked = selects;
  enhance();
});

// Opens the next or previous request beside the list. On other pages, moves the focus to it.
function move(step) {
  const beside = [...document.querySelectorAll(".queue .requests a[href^='/approvals/']")];
  if (beside.length > 0) {
    // Leaving the page would lose a reason that the reader has started.
    if ([...document.querySelectorAll("textarea")].some((area) => area.value)) return;
    const current = beside.findIndex((link) => link.pathname === location.pathname);
    return beside[current < 0 ? 0 : current + step]?.click();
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
const currentRow = queue?.querySelector("[aria-current]");
if (currentRow)
  queue.scrollTop =
    currentRow.getBoundingClientRect().bottom - queue.getBoundingClientRect().top - queue.clientHeight * 0.7;

enhance();
localise(document);
document.querySelectorAll(".history").forEach(regroup);
// A page that shows the response to a form cannot be fetched again.
if (changes && !document.querySelector("[role=alert]")) {
  listen();
  document.addEventListener("visibilitychange", listen);
  if (isList) {
    document.addEventListener("click", load);
  } else {
    // Keeps the remaining time up to date.
    setInterval(() => document.hidden || refresh(), 60_000);
  }
}
