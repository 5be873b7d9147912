-- Reverts V11.
DROP TRIGGER stops_erased ON approval_authority.stops;
DROP FUNCTION approval_authority.erase_stopped_people();
DROP INDEX approval_authority.stops_past_idx;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 11;
DELETE FROM approval_authority.schema_history WHERE version = 11;
