-- Reverts V6.
DROP TRIGGER workspaces_heights ON approval_authority.workspaces;
DROP FUNCTION approval_authority.raise_heights();
ALTER TABLE approval_authority.workspaces DROP COLUMN max_height;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 6;
DELETE FROM approval_authority.schema_history WHERE version = 6;
