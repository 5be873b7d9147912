-- Planner settings and sample rows, which keep the query plans stable as the tables grow.

-- The service plans each statement once per connection, without its parameters. The plan must suit
-- every namespace, also a new one that grows by ten thousand rows before the next ANALYZE. So we
-- tell the planner that all rows are in one namespace, and that a lookup by any other key finds few
-- rows.
ALTER TABLE approvals
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1),
    ALTER COLUMN action SET (n_distinct = -1);
ALTER TABLE open_approvals
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1);
ALTER TABLE denials
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1);
ALTER TABLE events
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN approval_id SET (n_distinct = -1);
ALTER TABLE budget_uses
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1);
ALTER TABLE workspaces
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN parent_id SET (n_distinct = -1);

-- Statistics hold sample values, which the service can read in pg_stats. They outlast erasure and
-- retention, and ANALYZE keeps them if it finds a table empty. So columns that can hold a name, a
-- text or an unsalted hash have none.
-- A later migration must switch them off for its own such columns.
DO $$
DECLARE
    private record;
BEGIN
    FOR private IN
        SELECT c.relname, a.attname FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid
        WHERE c.relnamespace = 'approval_authority'::regnamespace AND c.relkind = 'r'
            AND c.relname <> 'schema_history'
            AND a.atttypid = ANY (ARRAY['text', 'text[]', 'jsonb', 'bytea']::regtype[])
            AND a.attname NOT IN (
                'namespace', 'id', 'workspace_id', 'parent_id', 'action', 'budget', 'backend',
                'endpoint', 'state', 'type', 'cancellation')
    LOOP
        EXECUTE format('ALTER TABLE approval_authority.%I ALTER COLUMN %I SET STATISTICS 0',
            private.relname, private.attname);
    END LOOP;
END
$$;

-- The planner knows nothing about a new table, and would scan it. So we insert sample rows, analyze
-- them and delete them again. The statistics stay until 4,000 rows have changed. The empty pages
-- stay too, so that no table looks small.
--
-- open_approvals, denials, workspaces, budget_uses and first_requests are often empty later, too.
-- If VACUUM found them empty, the planner would take any index that contains the namespace, and
-- read a whole namespace to find one row. So their sample rows stay, in the namespace *, which is
-- not a valid name for a real one.
DO $$
DECLARE
    table_ text;
BEGIN
    FOREACH table_ IN ARRAY ARRAY['approvals', 'open_approvals', 'denials', 'events', 'workspaces']
    LOOP
        EXECUTE format('ALTER TABLE approval_authority.%I SET (vacuum_truncate = off,
            autovacuum_vacuum_threshold = 4000, autovacuum_vacuum_insert_threshold = 4000,
            autovacuum_analyze_threshold = 4000)', table_);
    END LOOP;
END
$$;

INSERT INTO logs (namespace, epoch) VALUES ('sample', gen_random_uuid());
INSERT INTO approvals (
    namespace, id, workspace_id, action, context,
    request_hash, requested_by, on_behalf_of, reason,
    approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
    create_time, state, version, expire_time,
    decide_time, consume_time, consumed_by, consumed_key, cooldown_end, close_time)
SELECT 'sample', gen_random_uuid(), 'workspace-' || n % 500, 'action-' || n % 4, '{}',
    sha256(convert_to(n::text, 'UTF8')), 'tokens:backend-' || n % 3, '', '',
    1, 3600000, 1, '',
    t.time, s.state, 3, t.time + interval '1 hour',
    CASE WHEN s.state IN ('PENDING', 'EXPIRED') THEN NULL ELSE t.time END,
    CASE WHEN s.state = 'CONSUMED' THEN t.time END,
    CASE WHEN s.state = 'CONSUMED' THEN 'tokens:backend-' || n % 3 END,
    CASE WHEN s.state = 'CONSUMED' THEN n::text END,
    CASE WHEN s.state = 'DENIED' THEN t.time END,
    CASE WHEN s.state = 'EXPIRED' THEN t.time END
FROM generate_series(1, 1000) AS n
CROSS JOIN LATERAL (
    SELECT timestamptz '2026-01-01 00:00:00Z' + n * interval '1 minute' AS time
) AS t
CROSS JOIN LATERAL (
    SELECT CASE
        WHEN n % 100 < 80 THEN 'CONSUMED'
        WHEN n % 100 < 90 THEN 'DENIED'
        WHEN n % 100 < 94 THEN 'EXPIRED'
        WHEN n % 100 < 98 THEN 'PENDING'
        ELSE 'APPROVED'
    END AS state
) AS s;
INSERT INTO open_approvals (
    namespace, approval_id, workspace_id, request_hash,
    requested_by, on_behalf_of, action, wake_time)
SELECT '*', a.id, a.workspace_id, a.request_hash,
    a.requested_by, a.on_behalf_of, a.action, a.create_time
FROM approvals AS a;
INSERT INTO denials (
    namespace, denial_hash, approval_id, workspace_id, action, deny_time, cooldown_end)
SELECT '*', a.request_hash, a.id, a.workspace_id, a.action, a.create_time, a.create_time
FROM approvals AS a;
INSERT INTO events (
    namespace, revision, type, workspace_id, approval_id, version,
    state, verdicts, expire_time, event_time, batch_id)
SELECT a.namespace, row_number() OVER (ORDER BY a.id), 'REQUESTED', a.workspace_id, a.id, a.version,
    a.state, '[]', a.expire_time, a.create_time, gen_random_uuid()
FROM approvals AS a;
-- The guard is for real workspaces, whose changes have events.
ALTER TABLE workspaces DISABLE TRIGGER workspaces_moves;
INSERT INTO workspaces (namespace, id, parent_id, display_name)
SELECT '*', 'workspace-' || n, CASE WHEN n > 1 THEN 'workspace-1' END, ''
FROM generate_series(1, 1000) AS n;
ALTER TABLE workspaces ENABLE TRIGGER workspaces_moves;
INSERT INTO budget_uses (
    namespace, revision, id, workspace_id, principal, budget, amount,
    use_time, end_time, key, request_hash, total_amount, total_calls)
SELECT '*', row_number() OVER (ORDER BY a.create_time), a.id, a.workspace_id, a.requested_by,
    a.action, 0, a.create_time, a.expire_time, a.consumed_key, a.request_hash, 0, 1
FROM approvals AS a;
INSERT INTO first_requests (
    namespace, series_hash, denial_hash, request_time, request_hash, update_time)
SELECT '*', a.request_hash, a.request_hash, a.create_time, a.request_hash, a.create_time
FROM approvals AS a;

ANALYZE approvals, open_approvals, denials, events, workspaces, budget_uses, first_requests;

DELETE FROM events;
DELETE FROM open_approvals WHERE namespace = 'sample';
DELETE FROM approvals;
DELETE FROM logs;
