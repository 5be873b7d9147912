-- Reverts V3. Passkeys that were removed stay removed.
DROP FUNCTION approval_authority.review_passkeys(text[], boolean);
ALTER TABLE approval_authority.passkeys DROP COLUMN grace_end, DROP COLUMN review_time;
COMMENT ON TABLE approval_authority.passkeys IS
    'Invitations, and the passkeys that were registered with them. '
    'Only the schema''s owner adds or removes one';
ALTER TABLE approval_authority.sessions DROP COLUMN claimed_names;
ALTER TABLE approval_authority.lifted_denials DROP COLUMN claimed_names;
ALTER TABLE approval_authority.approvals
    DROP COLUMN requester_names, DROP COLUMN approver_names, DROP COLUMN needs_confirmation;
DELETE FROM approval_authority.schema_compatibility WHERE migration = 3;
DELETE FROM approval_authority.schema_history WHERE version = 3;
