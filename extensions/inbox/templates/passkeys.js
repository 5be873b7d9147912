// Opens the passkey prompt for forms with `data-passkey`, and submits them with the answer.
//
// Bytes are converted here because phones with passkeys may lack WebAuthn's own JSON methods (Safari before 18.4).
const decode = (text) => Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (c) => c.charCodeAt(0));
const encode = (bytes) =>
  btoa(String.fromCharCode(...new Uint8Array(bytes)))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
const withId = (entity) => ({ ...entity, id: decode(entity.id) });

const MESSAGES = {
  NotAllowedError: "The passkey prompt was cancelled or timed out. Nothing was changed.",
  InvalidStateError: "This device already has your passkey. Sign in with it, or open the invitation on another device.",
  SecurityError: "Passkeys do not work at this address. Use the address in your invitation.",
  TypeError: "The server cannot be reached. Nothing was changed.",
};

async function ask(options, signal) {
  const publicKey = { ...options, challenge: decode(options.challenge) };
  for (const list of ["allowCredentials", "excludeCredentials"]) publicKey[list] &&= publicKey[list].map(withId);
  publicKey.user &&= withId(publicKey.user);
  const credential = await navigator.credentials[publicKey.user ? "create" : "get"]({ publicKey, signal });
  const response = {};
  for (const part of ["clientDataJSON", "attestationObject", "authenticatorData", "signature", "userHandle"]) {
    if (credential.response[part]?.byteLength) response[part] = encode(credential.response[part]);
  }
  return JSON.stringify({ id: credential.id, rawId: encode(credential.rawId), type: credential.type, response });
}

// Uses a form of its own, because the page may have refreshed itself while the prompt was open.
function post(path, fields) {
  const form = Object.assign(document.createElement("form"), { method: "post", action: path, hidden: true });
  for (const [name, value] of fields)
    form.append(Object.assign(document.createElement("input"), { type: "hidden", name, value }));
  document.body.append(form);
  form.submit();
}

function report(form, text) {
  form.querySelector(".notice")?.remove();
  const notice = Object.assign(document.createElement("p"), { className: "notice", textContent: text });
  notice.setAttribute("role", "alert");
  form.append(notice);
}

// Browsers allow one prompt at a time, so another tap replaces the open one.
let openPrompt;

// `isAutomatic`: nobody has pressed the button, so a browser that refuses the prompt is not an
// error.
async function submit(form, button, isAutomatic) {
  if (!window.PublicKeyCredential)
    return report(form, "This browser does not support passkeys. Open the link in your usual browser.");

  openPrompt?.abort();
  openPrompt = new AbortController();
  const { signal } = openPrompt;

  const path = form.getAttribute("action");
  const fields = new URLSearchParams(new FormData(form));
  if (button?.name) fields.append(button.name, button.value);
  if (form.dataset.passkey === "register") fields.append("secret", location.hash.slice(1));
  // If the server shows the form again, it must open the prompt again.
  if (form.dataset.passkey === "confirm") fields.append("prompt", "passkey");

  try {
    const response = await fetch(`/challenge${path}`, { method: "POST", body: fields, signal });
    if (response.ok) {
      const { options, challenge } = await response.json();
      fields.append("challenge", challenge);
      fields.append("credential", await ask(options, signal));
    } else if (response.status >= 500) {
      return report(form, "The server cannot check passkeys now. Nothing was changed. Try again.");
    }
    // If the challenge was refused, so is the form, with a page that says why.
    post(path, fields);
  } catch (error) {
    if (!isAutomatic && !signal.aborted)
      report(form, MESSAGES[error.name] ?? `The passkey did not work: ${error.message}`);
  }
}

addEventListener("submit", (event) => {
  if (event.defaultPrevented || !event.target.dataset.passkey || event.submitter?.hidden) return;
  event.preventDefault();
  submit(event.target, event.submitter, false);
});

// Saves a tap on the way from a notification to the decision.
const signIn = document.querySelector("[data-passkey=sign-in]");
if (signIn) submit(signIn, null, true);

// Most people keep the suggestion, and it is enough to recognize a lost phone.
const passkeyName = document.getElementById("passkey-name");
if (passkeyName)
  passkeyName.value ||=
    ["iPhone", "iPad", "Android", "Mac", "Windows", "Linux"].find((device) => navigator.userAgent.includes(device)) ??
    "";
