// Keeps what a person has selected and typed across updates, reloads and the Back button.
//
// Browsers do that by position, which can tick a request that has arrived since. So the forms turn it off with
// `autocomplete`, and this module restores each tick by its request, and each text by its purpose.

/**
 * @typedef {object} Draft
 * @property {string} purpose
 * @property {string} text
 * @property {[number, number]} [caret] Set if the field has the focus.
 */

/**
 * @typedef {object} Choices
 * @property {string[]} offered The values of all checkboxes.
 * @property {string[]} checked
 * @property {[string, boolean][]} sections Whether each `details` is open, by its label.
 * @property {Draft[]} drafts
 * @property {boolean} isNarrowed Whether an open denial is meant for less than the whole list.
 */

/** @param {ParentNode} main */
const checkboxes = (main) => [...main.querySelectorAll("input")].filter((input) => input.type === "checkbox");

/**
 * Revoking, lifting and reporting share a field, so the form's button tells them apart.
 * @param {HTMLTextAreaElement} area
 */
function purposeOf(area) {
  return area.dataset.purpose ?? area.form?.querySelector("[name=change]")?.getAttribute("value") ?? area.id;
}

/**
 * Keeps a text whose form is gone, so that it can be copied, and further keys don't act as shortcuts.
 * @param {HTMLElement} main
 * @param {string} purpose
 */
function addUnsentField(main, purpose) {
  const area = document.createElement("textarea");
  area.dataset.purpose = purpose;
  const label = Object.assign(document.createElement("label"), { className: "card decide" });
  label.append("The page has changed, and the form is gone. Your text:", area);
  (main.querySelector(".operation") ?? main.lastElementChild)?.after(label);
  return area;
}

/**
 * An objection that a colleague's approval has overtaken becomes the reason for revoking that approval.
 * @param {HTMLElement} main
 * @param {string} purpose
 */
function findField(main, purpose) {
  const areas = [...main.querySelectorAll("textarea")];
  const same = areas.find((area) => purposeOf(area) === purpose);
  if (same || !["reason", "question"].includes(purpose)) return same;
  return areas.find((area) => purposeOf(area) === "revoke");
}

/**
 * @param {HTMLElement} main
 * @returns {Choices}
 */
export function readChoices(main) {
  /** @type {Draft[]} */
  const drafts = [];
  for (const area of main.querySelectorAll("textarea")) {
    const draft = { purpose: purposeOf(area), text: area.value };
    // If two texts compete for a field, the one that is being typed gets it.
    if (area === document.activeElement) drafts.unshift({ ...draft, caret: [area.selectionStart, area.selectionEnd] });
    else if (area.value) drafts.push(draft);
  }

  const boxes = checkboxes(main);
  const checked = boxes.filter((box) => box.checked).map((box) => box.value);
  const deny = main.querySelector(".deny[open]");
  return {
    offered: boxes.map((box) => box.value),
    checked,
    // By label, because a new verdict's note would shift the positions, and could swap Deny for Approve.
    sections: [...main.querySelectorAll("details")].map((details) => [labelOf(details), details.open]),
    drafts,
    isNarrowed: deny !== null && (checked.length > 0 || deny.matches(".is-narrowed")),
  };
}

/** @param {HTMLDetailsElement} details */
const labelOf = (details) => details.querySelector("summary")?.textContent ?? "";

/**
 * Applies choices to a newer version of their page.
 * @param {HTMLElement} main
 * @param {Choices} choices
 */
export function restoreChoices(main, choices) {
  for (const details of main.querySelectorAll("details")) {
    const known = choices.sections.filter(([label]) => label === labelOf(details));
    if (known.length > 0) details.open = known.some(([, isOpen]) => isOpen);
  }
  restoreSelection(main, choices);
  restoreDrafts(main, choices.drafts);
}

/**
 * @param {HTMLElement} main
 * @param {Choices} choices
 */
function restoreSelection(main, { offered, checked, isNarrowed }) {
  const boxes = checkboxes(main);
  for (const box of boxes) box.checked = checked.includes(box.value);

  const hasArrivals = boxes.some((box) => !offered.includes(box.value));
  if (isNarrowed || hasArrivals) main.querySelector(".deny[open]")?.classList.add("is-narrowed");

  const decided = ownDecisions();
  /** @param {string} value */
  const isGone = (value) => !boxes.some((box) => box.value === value);
  const lost = checked.filter((value) => isGone(value) && !decided.includes(idOf(value))).length;
  if (lost === 0) return;
  const subject = lost === 1 ? "1 request that you selected is" : `${lost} requests that you selected are`;
  main.querySelector(".selection > :is(.decide, .bar)")?.before(notice(`${subject} no longer in this list.`));
}

/**
 * @param {HTMLElement} main
 * @param {Draft[]} drafts
 */
function restoreDrafts(main, drafts) {
  const filled = new Set();
  for (const { purpose, text, caret } of drafts) {
    let area = findField(main, purpose);
    if (!area || filled.has(area)) area = addUnsentField(main, purpose);
    filled.add(area);
    area.value = text;

    const hasMoved = purposeOf(area) !== purpose || "purpose" in area.dataset;
    if (hasMoved || caret) area.closest("details")?.setAttribute("open", "");
    if (!caret) continue;
    area.focus({ preventScroll: !hasMoved });
    area.setSelectionRange(...caret);
  }
}

/** @param {string} text */
export function notice(text) {
  return Object.assign(document.createElement("p"), { className: "notice", role: "status", textContent: text });
}

// The storage keys of the form that is on its way, and of the requests that this tab has decided.
const SENT_KEY = "sent";
const DECIDED_KEY = `decided ${document.body.dataset.principal}`;

// As many as the inbox lists.
const MAX_OWN_DECISIONS = 1000;

/** @param {FormDataEntryValue} value */
const idOf = (value) => String(value).split(" ")[0];

/** @returns {string[]} */
const ownDecisions = () => JSON.parse(sessionStorage.getItem(DECIDED_KEY) ?? "[]");

/**
 * @param {string} key
 * @param {Choices} choices
 */
function store(key, choices) {
  if (choices.checked.length + choices.drafts.length === 0) sessionStorage.removeItem(key);
  else sessionStorage.setItem(key, JSON.stringify(choices));
}

/**
 * @typedef {object} SentForm
 * @property {string} key Where the choices of its page are stored.
 * @property {string} page The URL of that page.
 * @property {string} action
 * @property {string[]} ids The requests that it decides.
 */

/**
 * Drops the text of the last form if this page is the response to it: the server has then recorded
 * the text, or shows it again. A lost connection or a proxy's error page never gets here.
 * @returns {SentForm | undefined} The form, if it got no response.
 */
function settleSentForm() {
  /** @type {SentForm | null} */
  const sent = JSON.parse(sessionStorage.getItem(SENT_KEY) ?? "null");
  sessionStorage.removeItem(SENT_KEY);
  if (!sent) return;

  const [load] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType("navigation"));
  const isRedirected = load.redirectCount > 0 && document.referrer.startsWith(`${location.origin}/`);
  // The address of a large group's result is too long for an ordinary redirect.
  const hasSucceeded = isRedirected || location.pathname === "/decided";
  const wasRefused = location.href === sent.action;
  if (load.type === "back_forward" || !(hasSucceeded || wasRefused)) return sent;

  const saved = sessionStorage.getItem(sent.key);
  if (saved) store(sent.key, { ...JSON.parse(saved), sections: [], drafts: [] });
  if (hasSucceeded)
    sessionStorage.setItem(DECIDED_KEY, JSON.stringify([...ownDecisions(), ...sent.ids].slice(-MAX_OWN_DECISIONS)));
}
const unanswered = settleSentForm();

// A page from the back-forward cache does not run this module again.
addEventListener("pageshow", ({ persisted }) => persisted && sessionStorage.removeItem(SENT_KEY));

/**
 * Restores the choices of this entry of the tab's history, and saves them from now on.
 * @param {string} principal Another person's choices are never restored.
 * @param {string} [url] Replaces the entry's URL.
 * @returns {() => void} Saves them after a change that fires no event.
 */
export function rememberChoices(principal, url) {
  // Browsers limit how often a page may change its history, so the state only names the entry.
  history.replaceState({ entry: history.state?.entry ?? performance.timeOrigin }, "", url);
  const key = `${history.state.entry} ${principal}`;
  const main = () => /** @type {HTMLElement} */ (document.querySelector("main"));

  // Chromium forgets the state of an entry that fails to load, as after Back without a network.
  if (unanswered?.page === location.href && unanswered.key.endsWith(` ${principal}`)) {
    const choices = sessionStorage.getItem(unanswered.key);
    sessionStorage.removeItem(unanswered.key);
    if (choices) sessionStorage.setItem(key, choices);
  }

  const saved = sessionStorage.getItem(key);
  if (saved) restoreChoices(main(), JSON.parse(saved));

  const save = () => {
    const choices = readChoices(main());
    const drafts = choices.drafts.filter(({ text }) => text).map(({ purpose, text }) => ({ purpose, text }));
    store(key, { ...choices, drafts });
  };
  addEventListener("toggle", save, true);
  for (const type of ["input", "click"]) {
    addEventListener(type, () => {
      // Somebody who is still at work here has cancelled the form, or its passkey prompt.
      sessionStorage.removeItem(SENT_KEY);
      save();
    });
  }
  addEventListener("submit", ({ target: form, defaultPrevented }) => {
    save();
    if (defaultPrevented || !(form instanceof HTMLFormElement) || form.method !== "post") return;
    const ids = new FormData(form).getAll("approval").map(idOf);
    sessionStorage.setItem(SENT_KEY, JSON.stringify({ key, page: location.href, action: form.action, ids }));
  });
  return save;
}

// Adds a common reason without focusing the field, which would open a phone's keyboard. It replaces
// the previous common reason, but never what the person has typed.
addEventListener("click", ({ target }) => {
  if (!(target instanceof HTMLButtonElement && target.matches(".common-reasons button"))) return;
  const field = /** @type {HTMLTextAreaElement} */ (document.querySelector("#reason"));
  const presets = [...document.querySelectorAll(".common-reasons button")].map((button) => button.textContent);

  const lines = field.value.trimEnd().split("\n");
  if (["", ...presets].includes(lines.at(-1) ?? "")) lines.pop();
  const text = [...lines, target.textContent].join("\n");
  if (text.length <= field.maxLength) field.value = text;
});

// A denial that is open while something is selected stays limited to the selection, until it is closed.
function narrowDenial() {
  const main = document.querySelector("main");
  main?.querySelector(".deny")?.classList.toggle("is-narrowed", readChoices(main).isNarrowed);
}
for (const type of ["toggle", "change", "click"]) addEventListener(type, narrowDenial, true);

// The field cannot be `required`, because the form's other buttons don't need it.
addEventListener("submit", (event) => {
  const question = document.querySelector("#question");
  const isEmpty = question instanceof HTMLTextAreaElement && question.value.trim() === "";
  if (!isEmpty || event.submitter?.getAttribute("value") !== "retry") return;
  event.preventDefault();
  question.placeholder = "Enter what should change.";
  question.focus();
});

// A full group and a long reason leave only about 8 KB of the server's limit for a form.
const MAX_TITLES = 20;
const MAX_TITLES_BYTES = 4096;

/**
 * The titles of the first requests, and the number of the others.
 * @param {HTMLInputElement[]} boxes
 */
function titlesOf(boxes) {
  const titles = [];
  let bytes = 0;
  for (const box of boxes.slice(0, MAX_TITLES)) {
    const title = (box.getAttribute("aria-label") ?? "").replace(/^Select: /, "");
    bytes += new URLSearchParams({ title }).toString().length;
    if (bytes > MAX_TITLES_BYTES) break;
    titles.push(title);
  }
  const rest = boxes.length - titles.length;
  return rest > 0 ? [...titles, `${rest} more`] : titles;
}

// A group's form names the requests that it decides, because without a session the server cannot
// read them for the page that offers the form again. Hidden fields for all rows would exceed the
// limit.
addEventListener("submit", ({ target: form, submitter }) => {
  if (!(form instanceof HTMLFormElement && form.matches(".selection[method=post]"))) return;
  for (const earlier of form.querySelectorAll(".chosen-title")) earlier.remove();

  const deniesAll = submitter?.getAttribute("value") === "deny-all";
  const titles = titlesOf(checkboxes(form).filter((box) => deniesAll || box.checked));
  const field = { type: "hidden", name: "title", className: "chosen-title" };
  form.prepend(...titles.map((value) => Object.assign(document.createElement("input"), field, { value })));
});
