-- Reverts V13, which changed only statistics.
DELETE FROM approval_authority.schema_compatibility WHERE migration = 13;
DELETE FROM approval_authority.schema_history WHERE version = 13;
