// An agent chooses much of what is shown here, so all text is inserted as text, never as HTML.

const OBSTACLES = {
  ELIGIBILITY_ALLOWED: "",
  ELIGIBILITY_ALREADY_APPROVED: "You have approved this request.",
  ELIGIBILITY_REQUESTED_FOR_CALLER: "You cannot approve your own agent's request.",
  ELIGIBILITY_GROUP_REQUIRED: "An owner must approve this request.",
};

const REFRESH_INTERVAL_MS = 3000;
// Longer than the server waits for the authority.
const REQUEST_TIMEOUT_MS = 15_000;

/** Who was signed in when the page was loaded. Another tab can change the cookie. */
const login = document.cookie.match(/(?:^|; )session=([^;]*)/)?.[1] ?? "";

const $ = (selector, parent = document) => parent.querySelector(selector);
const words = (name) =>
  name
    .replace(/^(APPROVAL_STATE|CANCELLATION_CAUSE|OPERATION_RESULT|ELIGIBILITY)_/, "")
    .replaceAll("_", " ")
    .toLowerCase();

/** Shows invisible characters, and those that reorder text, as escapes. Letters stay as they are. */
const visible = (text) =>
  text.replace(
    /(?![\n ])[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu,
    (c) => `\\u{${c.codePointAt(0).toString(16)}}`,
  );

function element(tag, className, ...children) {
  const created = Object.assign(document.createElement(tag), { className });
  created.append(...children);
  return created;
}

function errorMessage({ code, message, detail }) {
  if (code) return code === "UNAVAILABLE" ? message : `${message} (${code})`;
  // FastAPI lists the invalid fields.
  return Array.isArray(detail) ? detail.map(({ loc, msg }) => `${loc.at(-1)}: ${msg}`).join("\n") : detail;
}

async function api(method, path, body) {
  const response = await fetch(path, {
    method,
    headers: { "content-type": "application/json", "x-page-login": login },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  }).catch((cause) => {
    throw new Error("the server does not answer", { cause });
  });
  if (response.ok) return response.json();
  const result = await response.json().catch(() => ({ detail: `the server failed with HTTP ${response.status}` }));
  throw Object.assign(new Error(errorMessage(result)), { status: response.status });
}

async function change(method, path, body) {
  await api(method, path, body).finally(() => {
    drawn.clear();
    refresh();
  });
}

const drawn = new Map();

/** Drawing the same data again would take away the focus and the selected text. */
function hasChanged(part, data) {
  const previous = drawn.get(part);
  drawn.set(part, JSON.stringify(data));
  return drawn.get(part) !== previous;
}

const blockedNotice = ({ blockedReason }) => blockedReason && `This request is blocked (${blockedReason}).`;

const nameOf = (id) =>
  tenant.members.find((member) => member.id === id.replace(/^app:/, ""))?.name ?? "a former member";
const timeOf = (time) => new Date(time).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
const statusOf = ({ result, state }) => words(result ?? state).replace("consumed", "running");
const requestedBy = ({ onBehalfOf, createTime }) =>
  `Requested by the agent of ${nameOf(onBehalfOf)} on ${timeOf(createTime)}.`;
const decidedBy = ({ decision, approver }) =>
  `${decision === "DECISION_DENY" ? "Denied" : "Approved"} by ${nameOf(approver)}`;

/** The parts of a card that determine its height, by their selectors. */
function cardText(approval) {
  const { title, context = {}, readerView, reason, additionalReasons = [] } = approval;
  const reasons = [reason, ...additionalReasons].filter(Boolean);
  const notices = (readerView.notices ?? []).map(({ message, quote }) =>
    quote ? `${message} “${visible(quote)}”` : message,
  );
  return {
    h3: title,
    ".requester": requestedBy(approval),
    blockquote: reasons.map((one) => `The agent says: ${visible(one)}`).join("\n"),
    pre: Object.keys(context).length ? visible(JSON.stringify(context, null, 2)) : "",
    ".notices": [blockedNotice(approval), ...notices].filter(Boolean).join("\n"),
  };
}

function drawText(card, approval) {
  for (const [selector, text] of Object.entries(cardText(approval))) $(selector, card).textContent = text;
}

function addCard(approval) {
  const card = $("#pending").appendChild($("#request").content.firstElementChild.cloneNode(true));
  card.id = approval.id;
  drawText(card, approval);
  for (const button of card.querySelectorAll("button")) button.onclick = () => decide(card, approval, button.name);
}

async function decide(card, { id, requestHash }, decision) {
  const error = $(".error", card);
  const reason = $("input", card).value.trim();
  error.dataset.decision = `DECISION_${decision.toUpperCase()}`;
  error.textContent = "";
  if (decision === "deny" && !reason) {
    error.textContent = "Give a reason to deny this request.";
    return $("input", card).focus();
  }

  await change("POST", `/approvals/${id}`, { decision, request_hash: requestHash, reason }).catch((failure) => {
    // Only a refusal is certain. A call that has timed out can still arrive.
    error.textContent =
      failure.status < 500
        ? `Nothing was recorded: ${failure.message}`
        : "There was no answer, so your decision may not be recorded. Try again.";
  });
}

/** Changes only the parts that have a fixed size. `approval` is missing if it has left both lists. */
function updateCard(card, approval = { state: "closed" }) {
  const { state, readerView = {}, verdicts = [], approvalsRequired } = approval;
  const isPending = state === "APPROVAL_STATE_PENDING";
  const isOutdated =
    isPending && ["blockquote", ".notices"].some((part) => $(part, card).textContent !== cardText(approval)[part]);
  card.classList.toggle("closed", !isPending);
  card.classList.toggle("outdated", isOutdated);

  const badge = $(".badge", card);
  badge.className = `badge ${statusOf(approval)}`;
  badge.textContent = isPending ? `${verdicts.length} of ${approvalsRequired} approved` : statusOf(approval);

  // The new text may be a warning, so the user must see it before approving.
  $("[name=approve]", card).disabled = readerView.approve !== "ELIGIBILITY_ALLOWED" || isOutdated;
  $("[name=deny]", card).disabled = readerView.deny !== "ELIGIBILITY_ALLOWED";
  const progress = verdicts.map((verdict) => `${decidedBy(verdict)}.`);
  if (isOutdated) progress.unshift("This request has changed. Press “Show updates”.");
  else if (isPending)
    progress.unshift(OBSTACLES[readerView.approve] ?? `You cannot approve: ${words(readerView.approve)}.`);
  $(".progress", card).textContent = progress.join(" ").trim();

  // A decision can be recorded although its answer was lost.
  const error = $(".error", card);
  const own = verdicts.filter(({ approver }) => approver === `app:${tenant.user.id}`);
  if (own.some(({ decision }) => decision === error.dataset.decision)) error.textContent = "";
}

async function listPending(path) {
  const pending = [];
  let page = { nextPageToken: "" };
  while (page.nextPageToken !== undefined) {
    page = await api("GET", `${path}?pending=true&page_token=${encodeURIComponent(page.nextPageToken)}`);
    pending.push(...page.approvals);
  }
  return pending;
}

/**
 * No card moves until the user asks, or a click could decide a request that has just slid under the pointer. So new
 * requests go to the end, decided ones stay in place, and changed text waits.
 */
function showCards(pending, history) {
  for (const approval of pending.toReversed()) if (!document.getElementById(approval.id)) addCard(approval);
  const approvals = new Map([...pending, ...history].map((approval) => [approval.id, approval]));
  for (const card of $("#pending").children) updateCard(card, approvals.get(card.id));

  $("#updates").disabled = !$("#pending > :is(.closed, .outdated)");
  $("#updates").onclick = () => {
    for (const card of document.querySelectorAll("#pending > .closed")) card.remove();
    for (const card of $("#pending").children) drawText(card, approvals.get(card.id));
    showCards(pending, history);
  };
}

function historyRow(approval) {
  const { title, error, closeReason, cancellation, verdicts = [] } = approval;
  const status = statusOf(approval);
  const denial = verdicts.find(({ decision }) => decision === "DECISION_DENY");
  const cause = words(cancellation?.cause ?? "").replace("workspace tags", "the approval settings");
  const why = (status === "unknown" ? error : (denial?.reason ?? closeReason)) ?? blockedNotice(approval) ?? cause;
  const decisions = verdicts.map((verdict) => `${decidedBy(verdict)} on ${timeOf(verdict.time)}.`);
  const lines = [requestedBy(approval), ...decisions, visible(why)].map((line) => element("p", "muted", line));
  return element("li", "", element("div", "", title, ...lines), element("span", `badge ${status}`, status));
}

function tree(workspaces, parentId) {
  const children = workspaces.filter((workspace) => workspace.parent_id === parentId);
  const rows = children.map(({ id, name, is_running }) => {
    const details = element("span", "muted", ` ${id}`, is_running ? "" : ", deprovisioned");
    return element("li", "", visible(name), details, tree(workspaces, id));
  });
  return element("ul", "", ...rows);
}

function memberRow({ id, name, is_owner, leads }, user) {
  const role = is_owner ? "owner" : leads && `leads ${leads}`;
  const remove = element("button", "", "Remove");
  remove.ariaLabel = `Remove ${name}`;
  remove.hidden = !user.is_owner || id === user.id;
  remove.onclick = ({ detail: clickCount }) => {
    if (clickCount < 2 && confirm(`Remove ${name} from ${user.tenant}?`)) change("DELETE", `/members/${id}`);
  };
  return element("li", "", element("div", "", name, element("span", "muted", ` ${role ?? "member"}`)), remove);
}

const TERMS_BY_TAG = {
  "single-user": "You confirm your own agent's requests. This ends when somebody joins.",
  "small-team": "Deletions and new tokens need one approver besides the requester, until there are three owners.",
};

function showTenant({ user, members, workspaces, tag, is_approver }) {
  $("#tree").replaceChildren(tree(workspaces, null));
  $("#members").replaceChildren(...members.map((member) => memberRow(member, user)));
  $("#invite").hidden = !user.is_owner;
  $("#single-user").checked = tag === "single-user";
  $("#single-user").disabled = !user.is_owner || members.length > 1;
  $("#terms").textContent = TERMS_BY_TAG[tag] ?? "Deletions and new tokens need two approvers besides the requester.";
  $("#sign-up").hidden = true;
  $("#tenant").hidden = false;
  $("#inbox").hidden = !is_approver;
  $("#history-title").textContent = is_approver ? "History" : "My requests";
}

async function showLogins() {
  const logins = await api("GET", "/logins");
  const known = [...$("#login").options].map((option) => option.value);
  $("#login").append(
    ...logins.filter((one) => !known.includes(one)).map((one) => new Option(one, one, false, one === login)),
  );
}

function showConnection(state, problem = "") {
  if (!hasChanged("connection", [state, problem])) return;
  $("#connection").textContent = state;
  $("#outage").textContent = problem;
  document.body.classList.toggle("live", state === "Live");
}

function showFailure({ status, message }) {
  if (status === 401 || status === 412) {
    events?.close();
    drawn.delete("tenant");
    $("#tenant").hidden = true;
    $("#sign-up").hidden = status !== 401;
    showConnection("Signed out", status === 401 ? "Your access has ended." : message);
  } else {
    showConnection("Offline", `Requests may be missing or outdated, because ${message}. The page keeps trying.`);
  }
}

/** Runs one task at a time. All calls that arrive meanwhile cause one more run. */
function coalesced(task) {
  let isRunning = false;
  let isDue = false;
  return async () => {
    isDue = true;
    if (isRunning) return;
    isRunning = true;
    while (isDue) {
      isDue = false;
      await task().catch(showFailure);
    }
    isRunning = false;
  };
}

let tenant;
let events;

const refreshRequests = coalesced(async () => {
  const { is_approver, members } = tenant;
  const path = is_approver ? "/approvals" : "/approvals/mine";
  const pending = await listPending(path);
  const { approvals: history } = await api("GET", `${path}?pending=false`);
  if ($("#tenant").hidden) return;
  showConnection("Live");
  if (!hasChanged("requests", [pending, history, members])) return;

  // A request that was decided between the two calls is in both lists.
  const waiting = pending.filter(({ id }) => !history.some((decided) => decided.id === id));
  showCards(is_approver ? waiting : [], history);
  $("#history").replaceChildren(...(is_approver ? history : [...waiting, ...history]).map(historyRow));
});

/** Members and workspaces don't need the authority, so they never wait for the requests. */
const refresh = coalesced(async () => {
  await showLogins();
  tenant = await api("GET", "/tenant");
  if (hasChanged("tenant", tenant)) showTenant(tenant);
  if (tenant.is_approver) followEvents();
  refreshRequests();
});

/** After an HTTP error, the browser does not reconnect by itself. */
function followEvents() {
  if (events && events.readyState !== EventSource.CLOSED) return;
  events = new EventSource("/approvals/events");
  events.onmessage = refresh;
  events.addEventListener("end", () => events.close());
}

function signIn(newLogin) {
  // biome-ignore lint/suspicious/noDocumentCookie: Older browsers have no Cookie Store API.
  document.cookie = `session=${newLogin}; SameSite=Strict`;
  location.reload();
}

function onSubmit(form, handle) {
  form.onsubmit = (event) => {
    event.preventDefault();
    handle(Object.fromEntries(new FormData(form)));
    form.reset();
  };
}

addEventListener("unhandledrejection", ({ reason }) => ($("#error").textContent = reason.message));
addEventListener("click", () => ($("#error").textContent = ""));
$("#login").onchange = ({ target }) => signIn(target.value);
$("#single-user").onchange = ({ target }) => change("PUT", "/tenant/single-user", { enabled: target.checked });
onSubmit($("#invite"), ({ name }) => change("POST", "/members", { name, is_owner: true }));
onSubmit($("#sign-up"), async (form) => {
  await api("POST", "/tenants", form);
  signIn(`${form.tenant}.${form.name}`);
});

if (login) {
  showConnection("Connecting…");
  refresh();
  // A stream is silent during an outage, and a member without a role has none.
  setInterval(refresh, REFRESH_INTERVAL_MS);
} else {
  $("#sign-up").hidden = false;
  await showLogins();
}
