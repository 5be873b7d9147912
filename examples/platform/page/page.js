// An agent chooses much of what is shown here, so all text goes through textContent.

const $ = (selector, parent = document) => parent.querySelector(selector);
const item = (textContent) => Object.assign(document.createElement("li"), { textContent });
const words = (name) =>
  name
    .replace(/^(EVENT_TYPE|APPROVAL_STATE|ELIGIBILITY)_/, "")
    .replaceAll("_", " ")
    .toLowerCase();

/** Shows invisible characters, and those that reorder text, as escapes. */
const visible = (text) => text.replace(/[^\n -~]/gu, (c) => `\\u{${c.codePointAt(0).toString(16)}}`);

async function api(path, body) {
  const post = body && { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  const response = await fetch(path, post);
  const result = await response.json();
  if (!response.ok)
    throw new Error(result.reason === "ROLE_MISSING" ? "You are not an approver." : (result.reason ?? result.detail));
  return result;
}

function card({ id, title, context, onBehalfOf, requestHash, readerView }) {
  const card =
    document.getElementById(id) ?? $("#pending").appendChild($("#request").content.firstElementChild.cloneNode(true));
  card.id = id;
  $("h3", card).textContent = title;
  $(".requester", card).textContent =
    `From the agent of ${Object.values(users).find((user) => user.id === onBehalfOf).name}`;
  $(".notices", card).textContent = (readerView.notices ?? []).map((notice) => notice.message).join("\n");
  $("pre", card).textContent = Object.keys(context).length ? visible(JSON.stringify(context, null, 2)) : "";
  $("small", card).textContent =
    readerView.approve === "ELIGIBILITY_ALLOWED" ? "" : `Cannot approve: ${words(readerView.approve)}`;
  for (const button of card.querySelectorAll("button")) {
    button.disabled = readerView[button.name] !== "ELIGIBILITY_ALLOWED";
    button.onclick = () =>
      api(`/approvals/${id}`, { decision: button.value, request_hash: requestHash, reason: $("input", card).value });
  }
  return card;
}

async function refresh() {
  const pending = [];
  let page = { nextPageToken: "" };
  while (page.nextPageToken !== undefined) {
    page = await api(`/approvals?pending=true&page_token=${page.nextPageToken}`);
    pending.push(...(page.approvals ?? []));
  }
  // New requests go to the end, so that none appears under the pointer.
  const cards = pending.reverse().map(card);
  for (const old of [...$("#pending").children]) if (!cards.includes(old)) old.remove();
  const { approvals = [] } = await api("/approvals?pending=false");
  $("#history").replaceChildren(...approvals.map(({ title, state }) => item(`${title}: ${words(state)}`)));
}

addEventListener("unhandledrejection", ({ reason }) => ($("#error").textContent = reason.message));

const users = await api("/users");
$("#login").append(...Object.keys(users).map((login) => new Option(login)));
$("#login").value = document.cookie.match(/(?:^|; )session=([^;]*)/)?.[1] ?? "";
$("#login").onchange = ({ target }) => {
  // biome-ignore lint/suspicious/noDocumentCookie: Older browsers have no Cookie Store API.
  document.cookie = `session=${target.value}; SameSite=Strict`;
  location.reload();
};

await refresh();
// Each stream starts with a bookmark, so the page also catches up after a reconnect.
new EventSource("/approvals/events").onmessage = ({ data }) => {
  const { type, approval } = JSON.parse(data);
  if (approval) $("#events").prepend(item(`${words(type)}: ${approval.title}`));
  else if (!$("#events").children.length) $("#events").append(item("connected"));
  navigator.locks.request("refresh", refresh);
};
