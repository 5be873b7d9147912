#!/usr/bin/env bash
# In PostgreSQL 18.6, a listener stays in a transaction until the notification queue is full, and then
# disconnects. No other session listens.
# One would expect NOTIFY to work again, because nobody needs the queued notifications any more.
# Instead it keeps failing until somebody calls pg_notification_queue_usage(), which then returns 0.
# Seen on 2027-01-02, with a queue of 64 pages.
# This hurts operators who end the session that the log names, and then wait for the queue to recover.
set -euo pipefail

dir=$(mktemp -d)
as_owner=()
trap '"${as_owner[@]}" env/bin/pg_ctl -s -D data stop || true; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y --prefix "$dir/env" --override-channels --channel conda-forge postgresql=18.6 >&2
# PostgreSQL refuses to run as root.
if [ "$(id -u)" = 0 ]; then
    chown nobody .
    as_owner=(runuser -u nobody --)
fi
export PGHOST=$dir PGUSER=test PGDATABASE=postgres
"${as_owner[@]}" env/bin/initdb --no-sync -A trust -U test data >/dev/null
"${as_owner[@]}" env/bin/pg_ctl -s -D data -l log -o "-k $dir -c listen_addresses= -c max_notify_queue_pages=64" start

sql() { env/bin/psql -XAt -v VERBOSITY=terse -c "$1" 2>&1 || true; }

env/bin/psql -Xq >/dev/null 2>&1 <<'SQL'
LISTEN jobs;
BEGIN;
\! for n in $(seq 70); do env/bin/psql -Xc "SELECT pg_notify('jobs', repeat('x', 7000))"; done
SQL
until [ "$(sql "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'")" = 1 ]; do sleep 0.1; done

got=$(
    sql "NOTIFY jobs"
    sql "NOTIFY jobs"
    sql "SELECT pg_notification_queue_usage()"
    sql "NOTIFY jobs"
)
want='ERROR:  too many notifications in the NOTIFY queue
ERROR:  too many notifications in the NOTIFY queue
0
NOTIFY'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
