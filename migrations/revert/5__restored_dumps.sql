-- Reverts V5. A dump in which events keeps its OID passes for a failover again.
DROP TRIGGER history_writer ON approval_authority.history;
DROP FUNCTION approval_authority.record_history_writer();
ALTER TABLE approval_authority.history DROP COLUMN writer;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 5;
DELETE FROM approval_authority.schema_history WHERE version = 5;
