-- Programs can decide some requests. Older servers record no request as reviewable.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

-- The service cannot update reviewable, and check_verdicts ties a row's verdicts to its event. No
-- existing verdict has the mark, so the constraint need not read the old rows.
ALTER TABLE approvals
    ADD COLUMN reviewable boolean NOT NULL DEFAULT false,
    ADD CONSTRAINT approvals_reviewer_check
        CHECK (reviewable OR NOT verdicts @> '[{"by_reviewer": true}]') NOT VALID;
COMMENT ON COLUMN approvals.reviewable IS
    'Whether a program with the role reviewer may decide it. Its verdict then has by_reviewer';

-- The predicate means IS NOT NULL, but no other statement's condition implies it. So the planner
-- cannot choose this index for those.
CREATE INDEX approvals_closed_idx
    ON approvals (coalesce(denial_hash, request_hash), namespace, close_time)
    WHERE isfinite(close_time);
COMMENT ON INDEX approvals_closed_idx IS
    'Finds the last approval of an operation that expired, or was withdrawn, revoked or cancelled';
-- Statistics would keep unsalted hashes after an erasure.
ALTER INDEX approvals_closed_idx ALTER COLUMN 1 SET STATISTICS 0;

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (10, '0.1.0');
