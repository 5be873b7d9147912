-- Reverts V7.
DROP INDEX approval_authority.denials_questions_idx;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 7;
DELETE FROM approval_authority.schema_history WHERE version = 7;
