-- The V1 of commit 8bee3c0d differs from that of 0.1.0 in two indexes of stops. This part gives
-- both the indexes of 0.1.0, and changes nothing in a database that has them.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

DO $$
BEGIN
    IF to_regclass('stops_recent_idx') IS NULL THEN
        RETURN;
    END IF;

    DROP INDEX stops_recent_idx, stops_effective_idx;
    CREATE INDEX stops_resumed_idx ON stops (namespace, lower(workspace_id), stop_time)
        WHERE resume_time IS NOT NULL;
    COMMENT ON INDEX stops_resumed_idx IS
        'Finds a workspace''s resumed stops since a call''s first attempt, which can forbid '
        'replaying its answer. Behind a proxy, a stop ignores the case of its workspace';
    CREATE INDEX stops_effective_idx ON stops (namespace, stop_time, id)
        WHERE resume_time IS NULL OR NOT is_swept;
    COMMENT ON INDEX stops_effective_idx IS
        'Finds the few stops that matter, in the order of their list';
END
$$;
