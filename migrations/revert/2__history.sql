-- Reverts V2. A failover or a restored dump no longer cancels the open approvals. The indexes of
-- stops stay those of 0.1.0, with which the servers of 8bee3c0d work too.
DROP FUNCTION approval_authority.adopt_timeline();
DROP FUNCTION approval_authority.adopt_history(text[], uuid[]);
DROP TABLE approval_authority.history;
DROP FUNCTION approval_authority.current_history();
DELETE FROM approval_authority.schema_compatibility WHERE migration = 2;
DELETE FROM approval_authority.schema_history WHERE version = 2;
