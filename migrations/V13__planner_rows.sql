-- CREATE INDEX counts a table's rows anew. So after V9 and V10, the planner would take a new
-- approvals table for empty, and read a whole namespace to find one row. As in V1, sample rows
-- prevent that. A later migration that adds an index to approvals or events must do the same.
--
-- ANALYZE writes the number of rows in place, so only that number outlasts the rollback.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

SAVEPOINT samples;
DO $$
BEGIN
    IF (SELECT c.reltuples FROM pg_class AS c WHERE c.oid = 'approvals'::regclass) >= 1000 THEN
        RETURN;
    END IF;

    INSERT INTO approvals (
        namespace, id, workspace_id, action, context, request_hash,
        requested_by, on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms,
        policy_digest, create_time, state, version, expire_time)
    SELECT '*', gen_random_uuid(), 'workspace', 'action', '{}', sha256(''),
        '', '', '', 1, 1, 1,
        '', 'epoch', 'EXPIRED', 1, 'epoch'
    FROM generate_series(1, 1000);
    ANALYZE approvals (namespace);
END
$$;
ROLLBACK TO SAVEPOINT samples;
RELEASE SAVEPOINT samples;

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (13, '0.1.0');
