-- Reverts V10. If any request was reviewable, its signed events then no longer pass an audit.
DROP INDEX approval_authority.approvals_closed_idx;
ALTER TABLE approval_authority.approvals
    DROP CONSTRAINT approvals_reviewer_check, DROP COLUMN reviewable;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 10;
DELETE FROM approval_authority.schema_history WHERE version = 10;
