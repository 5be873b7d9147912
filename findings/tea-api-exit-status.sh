#!/usr/bin/env bash
# Runs tea 0.12.0 against Gitea 1.25.5 on loopback, and deletes a user with `tea api` although the caller is no admin.
# One would expect a failure, as from tea's other commands.
# Instead Gitea answers 403, and tea exits with 0.
# Seen on 2026-12-26: "HTTP status 403" and "exit status 0".
# This hurts scripts and agents that call `tea api` under `set -e`: they continue as if a refused write had happened.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y --prefix "$dir/env" --override-channels --channel conda-forge gitea==1.25.5 tea==0.12.0 >/dev/null
export HOME=$dir XDG_CONFIG_HOME=$dir PATH=$dir/env/bin:$PATH no_proxy=127.0.0.1
port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
cat >app.ini <<INI
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
WORK_PATH = $dir
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = $port
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
INI
gitea -c "$dir/app.ini" migrate >/dev/null 2>&1
token=$(gitea -c "$dir/app.ini" admin user create --username sam --password example-password --email sam@example.com \
    --must-change-password=false --access-token 2>/dev/null | awk 'END { print $NF }')
gitea -c "$dir/app.ini" web >/dev/null 2>&1 &
trap 'kill -9 $!; rm -rf "$dir"' EXIT
disown
url=http://127.0.0.1:$port
curl -fs --retry 60 --retry-delay 1 --retry-connrefused "$url/api/healthz" >/dev/null
tea login add --name local --url "$url" --token "$token" >/dev/null

status=0
tea api --login local --include -X DELETE admin/users/kim >output 2>&1 || status=$?
got="HTTP status $(awk '/^HTTP/ { print $2 }' output)
exit status $status"
want='HTTP status 403
exit status 0'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
