#!/usr/bin/env bash
# Sends three separate messages with `sendMany` of @upyo/smtp 0.4.0.
# The mail server defers the second recipient with 451 and keeps the connection open.
# One would expect the third message to arrive, because the reply concerns only one
# recipient of another message. Instead Upyo never tries it, and reports a connection problem.
# Seen on 2027-01-01: only the first message arrives, and the third fails with "Connection is no longer valid".
# This hurts services that send notifications in batches: one deferred address blocks everyone after it.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --ignore-scripts --prefix . @upyo/smtp@0.4.0 @upyo/core@0.4.0 smtp-server@3.21.7

cat >send.mjs <<'JS'
import { createMessage } from "@upyo/core";
import { SmtpTransport } from "@upyo/smtp";
import { SMTPServer } from "smtp-server";

const delivered = [];
const deferral = Object.assign(new Error("Try again later"), { responseCode: 451 });
const mail = new SMTPServer({
  disabledCommands: ["AUTH", "STARTTLS"],
  disableReverseLookup: true,
  onRcptTo: ({ address }, _, done) => done(address === "second@example.com" ? deferral : null),
  onData(body, { envelope }, done) {
    delivered.push(envelope.rcptTo[0].address);
    body.on("end", done).resume();
  },
});
await new Promise((ready) => mail.listen(0, "127.0.0.1", ready));

const transport = new SmtpTransport({ host: "127.0.0.1", port: mail.server.address().port, secure: false });
const names = ["first", "second", "third"];
const batch = names.map((name) =>
  createMessage({ from: "app@example.com", to: `${name}@example.com`, subject: "Hello", content: { text: "Hello" } }),
);
for await (const result of transport.sendMany(batch)) {
  console.log(`${names.shift()}: ${result.successful ? "sent" : result.errorMessages}`);
}
console.log(`delivered: ${delivered}`);
await transport.closeAllConnections();
mail.close();
JS

got=$(node send.mjs)
want='first: sent
second: RCPT TO failed for second@example.com: Try again later
third: Connection is no longer valid
delivered: first@example.com'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
