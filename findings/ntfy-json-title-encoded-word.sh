#!/usr/bin/env bash
# Publishes a message to ntfy 2.21.0 as JSON. Its title and its text contain the same encoded word
# (RFC 2047). One would expect both to arrive unchanged, because encoded words are a workaround for
# headers, and JSON can carry any text.
# Instead ntfy copies the title into a header, and decodes it.
# Seen on 2027-01-04: the title arrives as "the file notes", and the text arrives unchanged.
# This hurts publishers whose titles quote file names, mail headers or other people's text.
set -euo pipefail

dir=$(mktemp -d)
trap 'kill "${server-}" 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge ntfy=2.21.0 >/dev/null

env/bin/ntfy serve --listen-http '' --listen-unix "$dir/socket" 2>log &
server=$!
for _ in $(seq 300); do [ -S socket ] || sleep 0.1; done

text='the file =?utf-8?q?notes?='
got=$(curl --silent --show-error --unix-socket socket http://localhost/ \
    --data "{\"topic\":\"files\",\"title\":\"$text\",\"message\":\"$text\"}" |
    grep -oE '"(title|message)":"[^"]*"')
want='"title":"the file notes"
"message":"the file =?utf-8?q?notes?="'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
