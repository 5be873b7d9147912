-- People find a request by the end of its id, which is random. The indexes have the last eight
-- digits in reverse, so that a shorter suffix is a range.
--
-- The WHERE clauses exclude no row. They only restrict the indexes to statements that filter by
-- those digits, as for approvals_workspace_idx.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

-- Both at once, so that a lock timeout on the second table does not waste the first index.
LOCK TABLE approvals, budget_uses IN SHARE MODE;

CREATE INDEX approvals_id_suffix_idx
    ON approvals ((reverse(right(id::text, 8)) COLLATE "C"), namespace)
    WHERE reverse(right(id::text, 8)) COLLATE "C" IS NOT NULL;
COMMENT ON INDEX approvals_id_suffix_idx IS 'Finds an approval by the end of its id';

CREATE INDEX budget_uses_id_suffix_idx
    ON budget_uses ((reverse(right(id::text, 8)) COLLATE "C"), namespace)
    WHERE reverse(right(id::text, 8)) COLLATE "C" IS NOT NULL;
COMMENT ON INDEX budget_uses_id_suffix_idx IS 'Finds a use by the end of its id';

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (9, '0.1.0');
