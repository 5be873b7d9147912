#!/usr/bin/env bash
# In PostgreSQL 18.6, one session holds a lock and a second one waits for it. The holder commits, and
# a third session asks for the lock before the waiter's process runs again.
# One would expect the lock to belong to the waiter by then. That is true of an advisory lock. But
# the third session gets a row lock, even with SKIP LOCKED, which never joins a queue.
# The script pauses the waiter for that moment. On a busy host, the scheduler sometimes does the same.
# Seen on 2027-01-04.
# This affects code that uses a row as a first-come, first-served mutex, and tests of its order.
set -euo pipefail

dir=$(mktemp -d)
# PostgreSQL refuses to run as root.
as_owner=()
if [ "$(id -u)" = 0 ]; then as_owner=(runuser -u nobody --); fi
bin=$dir/env/bin
trap '"${as_owner[@]}" "$bin/pg_ctl" -D "$dir/db/data" -m immediate stop >/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y --prefix "$dir/env" --override-channels --channel conda-forge postgresql==18.6 >/dev/null
chmod 755 "$dir"
install -d -m 777 db
"${as_owner[@]}" "$bin/initdb" -D db/data -U postgres -A trust >/dev/null
"${as_owner[@]}" "$bin/pg_ctl" -D db/data -l db/log -o "-k $dir/db -c listen_addresses=" start >/dev/null
export PGHOST=$dir/db PGUSER=postgres PATH=$bin:$PATH
psql -qc 'CREATE TABLE mutex AS SELECT 1 AS id'

# Prints 1 if TRY_LOCK gets the lock ahead of a session that waits in LOCK, and otherwise 0.
newcomer_wins() { # LOCK TRY_LOCK
  local waiter=
  coproc holder { psql -qAt; }
  local to_holder=${holder[1]} from_holder=${holder[0]}
  echo "BEGIN; SELECT count(*) FROM ($1) AS locked;" >&"$to_holder"
  read -r _ <&"$from_holder"

  psql -qc "$1" >/dev/null &
  until [ -n "$waiter" ]; do
    waiter=$(psql -qAtc "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock'")
  done

  kill -STOP "$waiter"
  echo 'COMMIT; SELECT 1; \q' >&"$to_holder"
  read -r _ <&"$from_holder"
  psql -qAtc "SELECT count(*) FROM ($2) AS locked"
  kill -CONT "$waiter"
  wait
}

got="advisory lock: $(newcomer_wins 'SELECT pg_advisory_xact_lock(1)' 'SELECT WHERE pg_try_advisory_xact_lock(1)')
row lock: $(newcomer_wins 'SELECT FROM mutex FOR UPDATE' 'SELECT FROM mutex FOR UPDATE SKIP LOCKED')"
want='advisory lock: 0
row lock: 1'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
