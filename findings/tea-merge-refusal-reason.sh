#!/usr/bin/env bash
# Runs tea 0.12.0 against Gitea 1.25.5 on loopback, and merges an open pull request that lacks a required review.
# One would expect tea to print the server's reason, as its other commands do.
# Instead it drops the reason, and suggests that the pull request is closed.
# Seen on 2026-12-26: Gitea says "Does not have enough approvals", and tea says "Failed to merge PR. Is it still open?".
# This hurts agents and people behind a review rule or an approval gate: they never learn that somebody must approve.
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

post() { curl -s -H "Authorization: token $token" -H 'Content-Type: application/json' "$url/api/v1/$1" -d "$2"; }
{
    post user/repos '{"name": "shop", "auto_init": true, "default_branch": "main"}'
    post repos/sam/shop/contents/a.txt '{"new_branch": "change", "content": "aGk="}'
    post repos/sam/shop/branch_protections '{"rule_name": "main", "required_approvals": 1}'
    post repos/sam/shop/pulls '{"head": "change", "base": "main", "title": "Add a file"}'
} >/dev/null
# Gitea checks for conflicts in the background first.
for _ in $(seq 60); do
    reason=$(post repos/sam/shop/pulls/1/merge '{"Do": "merge"}' | python3 -c 'import json, sys; print(json.load(sys.stdin)["message"])')
    [[ $reason = *later* ]] || break
    sleep 1
done
got="Gitea: $reason
tea: $(tea pull merge --login local --repo sam/shop 1 2>&1 || true)"
want='Gitea: Does not have enough approvals
tea: Error: Failed to merge PR. Is it still open?'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
