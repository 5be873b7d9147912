#!/usr/bin/env bash
# Finds a row by its primary key (tenant, id) in PostgreSQL 19, with PGlite 0.6.3. The table also has
# an index on (tenant, project, id). VACUUM ran while it was empty, and 20,000 rows came afterwards.
# One would expect the primary key, which matches the condition exactly.
# Instead the planner uses the other index, and reads all of the tenant's entries in it.
# The plan looks fine: both columns are under "Index Cond", and no row is removed by a filter.
# Only the buffers show the cost. It lasts until the next ANALYZE.
# The predicate "project IS NOT NULL" on that index prevents this, but only if a CHECK forbids
# nulls in that column. With NOT NULL, the predicate has no effect.
# Seen on 2026-12-31. PostgreSQL 15.18 uses the wrong index too, but there the predicate always helps.
# This hurts queues and tables with retention, which keep their empty pages (vacuum_truncate = off),
# and tests that judge plans by their rows.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix . @electric-sql/pglite@0.6.3

cat >lookup.mjs <<'JS'
import { PGlite } from "@electric-sql/pglite";

for (const [name, constraint, predicate] of [
  ["plain index", "NOT NULL", ""],
  ["predicate and NOT NULL", "NOT NULL", "WHERE project IS NOT NULL"],
  ["predicate and CHECK", "CHECK (project IS NOT NULL)", "WHERE project IS NOT NULL"],
]) {
  const db = new PGlite();
  const fill = "INSERT INTO requests SELECT 'acme', n, 'project-' || n FROM generate_series(1, 20000) AS n";
  for (const statement of [
    `CREATE TABLE requests (tenant text, id int, project text ${constraint}, PRIMARY KEY (tenant, id))
     WITH (vacuum_truncate = off)`,
    `CREATE INDEX by_project ON requests (tenant, project, id) ${predicate}`,
    fill,
    "DELETE FROM requests",
    "VACUUM requests",
    fill,
  ]) {
    await db.exec(statement);
  }
  const explain = "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT * FROM requests WHERE tenant = 'acme' AND id = 7";
  const plan = (await db.query(explain)).rows[0]["QUERY PLAN"][0].Plan;
  const buffers = plan["Shared Hit Blocks"] + plan["Shared Read Blocks"];
  const cost = buffers > 50 ? "more than 50 buffers" : "a few buffers";
  const removed = plan["Rows Removed by Filter"] ?? 0;
  console.log(`${name}: ${plan["Index Name"]}, ${removed} rows removed, ${cost}`);
  await db.close();
}
JS

got=$(node lookup.mjs)
want='plain index: by_project, 0 rows removed, more than 50 buffers
predicate and NOT NULL: by_project, 0 rows removed, more than 50 buffers
predicate and CHECK: requests_pkey, 0 rows removed, a few buffers'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
