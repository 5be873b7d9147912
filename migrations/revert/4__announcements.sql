-- Reverts V4. Messages that were sent get no more follow-ups or updates.
DROP TABLE approval_authority.announcements;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 4;
DELETE FROM approval_authority.schema_history WHERE version = 4;
