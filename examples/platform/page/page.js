// An agent chooses much of what is shown here, so all text is inserted as text, never as HTML.

const OBSTACLES = {
  ELIGIBILITY_ALLOWED: "",
  ELIGIBILITY_ALREADY_APPROVED: "You have approved this request.",
  ELIGIBILITY_REQUESTED_FOR_CALLER: "You cannot approve your own agent's request.",
  ELIGIBILITY_GROUP_REQUIRED: "An owner must approve this request.",
};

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

async function api(method, path, body) {
  const response = await fetch(path, {
    method,
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
  });
  const result = await response.json();
  if (!response.ok) throw new Error(result.code ? `${result.message} (${result.code})` : result.detail);
  return result;
}

async function change(method, path, body) {
  $("#error").textContent = "";
  await api(method, path, body).finally(refresh);
}

function card(approval, members) {
  const { id, context = {}, readerView, verdicts = [], additionalReasons = [] } = approval;
  const nameOf = (userId) => members.find((member) => member.id === userId)?.name ?? "a former member";
  const approvers = verdicts.map(({ approver }) => nameOf(approver.replace(/^app:/, "")));
  const reasons = [approval.reason, ...additionalReasons].filter(Boolean);
  const card =
    document.getElementById(id) ?? $("#pending").appendChild($("#request").content.firstElementChild.cloneNode(true));
  card.id = id;
  $("h3", card).textContent = approval.title;
  $(".badge", card).textContent = `${approvers.length} of ${approval.approvalsRequired} approved`;
  $(".requester", card).textContent = `Requested by the agent of ${nameOf(approval.onBehalfOf)}.`;
  if (approvers.length) $(".requester", card).append(` Approved by ${approvers.join(", ")}.`);
  $("blockquote", card).textContent = reasons.map((reason) => `The agent says: ${visible(reason)}`).join("\n");
  $("pre", card).textContent = Object.keys(context).length ? visible(JSON.stringify(context, null, 2)) : "";
  $(".notices", card).textContent = (readerView.notices ?? [])
    .map(({ message, quote }) => (quote ? `${message} “${visible(quote)}”` : message))
    .join("\n");
  $(".obstacle", card).textContent =
    OBSTACLES[readerView.approve] ?? `You cannot approve: ${words(readerView.approve)}.`;
  for (const button of card.querySelectorAll("button")) {
    button.disabled = readerView[button.name] !== "ELIGIBILITY_ALLOWED";
    button.onclick = () =>
      change("POST", `/approvals/${id}`, {
        decision: button.name,
        request_hash: approval.requestHash,
        reason: $("input", card).value,
      });
  }
  return card;
}

async function showPending(members) {
  const pending = [];
  let page = { nextPageToken: "" };
  while (page.nextPageToken !== undefined) {
    page = await api("GET", `/approvals?pending=true&page_token=${page.nextPageToken}`);
    pending.push(...page.approvals);
  }
  // New requests go to the end, so that none appears under the pointer.
  const cards = pending.reverse().map((approval) => card(approval, members));
  for (const old of [...$("#pending").children]) if (!cards.includes(old)) old.remove();
}

function historyRow({ title, state, result, error, closeReason, cancellation, verdicts = [] }) {
  const status = words(result ?? state).replace("consumed", "running");
  const denial = verdicts.find(({ decision }) => decision === "DECISION_DENY");
  const cause = words(cancellation?.cause ?? "").replace("workspace tags", "the approval settings");
  const why = (status === "unknown" ? error : (denial?.reason ?? closeReason)) ?? cause;
  const text = element("div", "", title, element("p", "muted", visible(why)));
  return element("li", "", text, element("span", `badge ${status}`, status));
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
  remove.onclick = () => change("DELETE", `/members/${id}`);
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
  $("#inbox").hidden = !is_approver;
  $("#history-title").textContent = is_approver ? "History" : "My requests";
}

async function showLogins() {
  const logins = await api("GET", "/logins");
  const known = [...$("#login").options].map((option) => option.value);
  $("#login").append(...logins.filter((login) => !known.includes(login)).map((login) => new Option(login)));
}

function refresh() {
  return navigator.locks.request("refresh", async () => {
    await showLogins();
    const tenant = await api("GET", "/tenant");
    showTenant(tenant);
    if (tenant.is_approver) await showPending(tenant.members);
    const { approvals } = await api("GET", tenant.is_approver ? "/approvals?pending=false" : "/approvals/mine");
    const withoutCard = approvals.filter(({ id }) => !document.getElementById(id));
    $("#history").replaceChildren(...withoutCard.map(historyRow));
    return tenant;
  });
}

/** Each stream starts with a message, so the page also catches up after a reconnect. */
function followEvents() {
  const events = new EventSource("/approvals/events");
  events.onerror = () => ($("#connection").textContent = "Offline");
  events.onmessage = () => {
    $("#connection").textContent = "Live";
    refresh();
  };
  events.addEventListener("end", () => {
    events.close();
    $("#tenant").hidden = true;
    $("#connection").textContent = "Your access has ended";
  });
}

function signIn(login) {
  // biome-ignore lint/suspicious/noDocumentCookie: Older browsers have no Cookie Store API.
  document.cookie = `session=${login}; SameSite=Strict`;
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
$("#login").onchange = ({ target }) => signIn(target.value);
$("#single-user").onchange = ({ target }) => change("PUT", "/tenant/single-user", { enabled: target.checked });
onSubmit($("#invite"), ({ name }) => change("POST", "/members", { name, is_owner: true }));
onSubmit($("#sign-up"), async (form) => {
  await api("POST", "/tenants", form);
  signIn(`${form.tenant}.${form.name}`);
});

await showLogins();
$("#login").value = document.cookie.match(/(?:^|; )session=([^;]*)/)?.[1] ?? "";
if ($("#login").value) {
  const tenant = await refresh();
  $("#tenant").hidden = false;
  if (tenant.is_approver) followEvents();
} else {
  $("#sign-up").hidden = false;
}
