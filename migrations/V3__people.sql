-- What the rules about people need to remember. All new columns can be null, because servers of
-- version 0.1.0 don't write them. No event has a copy, so receipts keep their format.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

ALTER TABLE approvals
    ADD COLUMN requester_names jsonb,
    ADD COLUMN approver_names jsonb,
    ADD COLUMN needs_confirmation boolean;
COMMENT ON COLUMN approvals.requester_names IS
    'The claims email, preferred_username and upn of the requester''s token; null: none. '
    'They only cause refusals, and are never displayed';
COMMENT ON COLUMN approvals.approver_names IS
    'Like requester_names, for each approver in verdicts, by principal; null: none';
COMMENT ON COLUMN approvals.needs_confirmation IS
    'Whether the action had `confirm` at the request; null: unknown, which satisfies any policy';

ALTER TABLE lifted_denials ADD COLUMN claimed_names jsonb;
COMMENT ON COLUMN lifted_denials.claimed_names IS 'Like approvals.requester_names, for lifted_by';

ALTER TABLE sessions ADD COLUMN claimed_names jsonb;
COMMENT ON COLUMN sessions.claimed_names IS 'Like approvals.requester_names, from the login';

-- Statistics would keep names after an erasure.
ALTER TABLE approvals
    ALTER COLUMN requester_names SET STATISTICS 0,
    ALTER COLUMN approver_names SET STATISTICS 0;
ALTER TABLE lifted_denials ALTER COLUMN claimed_names SET STATISTICS 0;
ALTER TABLE sessions ALTER COLUMN claimed_names SET STATISTICS 0;

ALTER TABLE passkeys
    ADD COLUMN grace_end timestamptz,
    ADD COLUMN review_time timestamptz;
COMMENT ON TABLE passkeys IS
    'Invitations, and the passkeys that were registered with them. Only the schema''s owner adds '
    'one. The owner can remove one at once, and review_passkeys after a day';
COMMENT ON COLUMN passkeys.grace_end IS
    'When it is removed, because its principal has no role. Downtime postpones this; '
    'null: the principal has a role';
COMMENT ON COLUMN passkeys.review_time IS 'When a server last found the principal without a role';

CREATE FUNCTION review_passkeys(with_role text[], was_running boolean)
    RETURNS TABLE (passkey uuid, holder text, is_removed boolean)
    LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    time_ timestamptz := approval_authority.clock();
    key_ record;
    end_ timestamptz;
BEGIN
    -- A row that is locked is left for the next review.
    FOR key_ IN
        SELECT p.id, p.principal, p.grace_end, p.review_time FROM approval_authority.passkeys AS p
        WHERE p.register_time IS NOT NULL AND p.remove_time IS NULL
            AND (p.grace_end IS NOT NULL OR p.principal <> ALL (with_role))
        FOR NO KEY UPDATE SKIP LOCKED
    LOOP
        end_ := CASE
            WHEN key_.grace_end IS NULL THEN time_ + interval '24 hours'
            WHEN was_running THEN key_.grace_end
            ELSE time_ + (key_.grace_end - key_.review_time)
        END;
        passkey := key_.id;
        holder := key_.principal;
        -- A role that arrives after the end may be somebody else's.
        is_removed := end_ <= time_;
        IF is_removed THEN
            UPDATE approval_authority.passkeys AS p SET remove_time = time_ WHERE p.id = key_.id;
            RETURN NEXT;
        ELSIF key_.principal = ANY (with_role) THEN
            UPDATE approval_authority.passkeys AS p SET grace_end = NULL, review_time = NULL
            WHERE p.id = key_.id;
        ELSE
            UPDATE approval_authority.passkeys AS p SET grace_end = end_, review_time = time_
            WHERE p.id = key_.id;
            IF key_.grace_end IS NULL THEN
                RETURN NEXT;
            END IF;
        END IF;
    END LOOP;
END
$$;
COMMENT ON FUNCTION review_passkeys(text[], boolean) IS
    'Starts a day of grace for passkeys whose principal has no role, and removes those whose day '
    'has ended; returns both. Unless the server was running, the time since the last review '
    'does not count';

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (3, '0.1.0');
