-- Reverts V9.
DROP INDEX approval_authority.approvals_id_suffix_idx, approval_authority.budget_uses_id_suffix_idx;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 9;
DELETE FROM approval_authority.schema_history WHERE version = 9;
