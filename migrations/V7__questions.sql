-- A request's page shows the questions about its action from every workspace, because an approver
-- may have asked for another workspace. The index has no names, so an erasure need not rewrite it.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

CREATE INDEX denials_questions_idx ON denials (namespace, action, deny_time)
    WHERE kind = 'CHANGE_REQUESTED';
COMMENT ON INDEX denials_questions_idx IS
    'Finds an action''s recent requests for a change, in all workspaces';

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (7, '0.1.0');
