#!/usr/bin/env bash
# Prepares a lookup in PostgreSQL 18.6 while its table is empty, so the cached plan is a sequential
# scan. Another session then adds 20,000 rows, and creates a table that the lookup does not use.
# One would expect the plan to stay until the lookup's own table is analysed or altered.
# It does after CREATE TABLE. But after the database's first CREATE TEMPORARY TABLE, the first session
# plans again, because that statement also creates a schema.
# Seen on 2026-12-31, and in PostgreSQL 15 too.
# This hurts tests of stale plans: a fixture that uses a temporary table cures the fault that the test
# is looking for, so the test cannot fail.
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
"${as_owner[@]}" "$bin/pg_ctl" -D db/data -l db/log -o "-k $dir/db -c listen_addresses= -c autovacuum=off" start >/dev/null
export PGHOST=$dir/db PGUSER=postgres PATH=$bin:$PATH

# `\!` runs a command in another session.
plan_after() { # STATEMENT
  psql -qAt <<SQL | sed -n '1s/ \(on\|using\) .*//p'
SET client_min_messages = warning;
DROP TABLE IF EXISTS requests, other;
CREATE TABLE requests (id int PRIMARY KEY);
VACUUM ANALYZE requests;
PREPARE lookup AS SELECT * FROM requests WHERE id = 7;
EXECUTE lookup;
\\! psql -qc 'INSERT INTO requests SELECT generate_series(1, 20000); $1'
EXPLAIN EXECUTE lookup;
SQL
}

got="ordinary table: $(plan_after 'CREATE TABLE other ()')
first temporary table: $(plan_after 'CREATE TEMPORARY TABLE other ()')"
want='ordinary table: Seq Scan
first temporary table: Index Only Scan'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
