-- Reverts V8. Stops then cover a person's other names only while the policy lists them.
ALTER TABLE approval_authority.stops DROP COLUMN people;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 8;
DELETE FROM approval_authority.schema_history WHERE version = 8;
