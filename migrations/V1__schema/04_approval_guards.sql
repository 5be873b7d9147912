-- These guards ensure that an approval is used only once:
--
--   open_approvals_operation_key (previous part)   one open approval per operation and requester
--   approvals_idempotency_key (previous part)      a caller's key consumes only one approval
--   approvals_final_states                         a consumed approval never reopens
--   approvals_version_and_times                    no earlier version, and no extension
--   check_verdicts                                 a change needs its event, and APPROVED a quorum
--
-- These triggers guard against an attacker who has the service's password.
--
-- The service checks these rules itself, in crates/core/src/approval. Without the triggers, an
-- attacker could break them and leave no trace. An event must be inserted before its approval is
-- updated. Apart from that, these triggers accept statements in any order.

CREATE FUNCTION refuse_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'approval % is %: the trigger % refuses this change', OLD.id, OLD.state, TG_NAME
        USING ERRCODE = 'insufficient_privilege';
END
$$;
COMMENT ON FUNCTION refuse_change() IS 'Refuses to change an approval';

-- The WHEN clause lists the allowed changes and negates the list, so a valid update calls no
-- function, and any other update raises an error:
--
-- - A pending approval can change in any way, except to CONSUMED. Once it is no longer pending,
--   only erasure can change its verdicts and additional reasons.
-- - An approved one can only become CONSUMED, EXPIRED, WITHDRAWN, REVOKED or CANCELLED.
-- - A consumed one can only get its result. An unknown result can be replaced once.
-- - The cooldown of a denied one can end earlier.
-- - An approval in any final state can be erased once.
CREATE TRIGGER approvals_final_states AFTER UPDATE ON approvals
    FOR EACH ROW WHEN ((
        OLD.state = 'PENDING' AND NEW.state <> 'CONSUMED'
        OR NEW.verdicts = OLD.verdicts AND NEW.additional_reasons = OLD.additional_reasons AND (
            OLD.state = 'APPROVED'
                AND NEW.state IN ('CONSUMED', 'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED')
            OR OLD.state = 'CONSUMED' AND NEW.state = 'CONSUMED'
                AND (
                    OLD.result IS NULL
                    OR OLD.result = 'UNKNOWN' AND NEW.result IN ('SUCCEEDED', 'FAILED')
                )
                AND NEW.consume_time = OLD.consume_time
                AND NEW.consumed_key IS NOT DISTINCT FROM OLD.consumed_key
            OR OLD.state = 'DENIED' AND NEW.state = 'DENIED' AND NEW.cooldown_end < OLD.cooldown_end
        )
        OR OLD.state NOT IN ('PENDING', 'APPROVED') AND NEW.state = OLD.state
            AND OLD.erase_time IS NULL AND NEW.erase_time IS NOT NULL
    ) IS NOT TRUE)
    EXECUTE FUNCTION refuse_change();

-- The version never decreases, because that would bring back the verdicts of an earlier event.
-- expire_time and decide_time can change only when a pending request is decided before it expires.
-- Neither rule reads the clock, which can step back.
CREATE TRIGGER approvals_version_and_times AFTER UPDATE ON approvals
    FOR EACH ROW WHEN ((
        NEW.version >= OLD.version AND (
            NEW.expire_time = OLD.expire_time
                AND NEW.decide_time IS NOT DISTINCT FROM OLD.decide_time
            OR OLD.state = 'PENDING' AND NEW.decide_time < OLD.expire_time
        )
    ) IS NOT TRUE)
    EXECUTE FUNCTION refuse_change();

-- Every updated approval must match the event that has its version. That leaves a trace, because
-- the service can never change an event, and cannot delete it for a day.
--
-- The quorum counts principals here, because only the policy knows which of them are one person.
CREATE FUNCTION check_verdicts() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    id_ uuid;
BEGIN
    SELECT n.id INTO id_ FROM new_approvals AS n
    WHERE (
        SELECT e.state = n.state
            AND e.verdicts = n.verdicts
            AND e.cooldown_end IS NOT DISTINCT FROM n.cooldown_end
            AND e.stale_time IS NOT DISTINCT FROM n.stale_time
            AND e.cancellation IS NOT DISTINCT FROM n.cancellation
            AND (
                n.state <> 'APPROVED'
                OR e.type = 'APPROVED'
                    AND n.approvals_required <= (
                        SELECT count(DISTINCT v.verdict ->> 'approver' COLLATE "C")
                        FROM jsonb_array_elements(e.verdicts) AS v (verdict)
                        WHERE v.verdict ->> 'decision' = 'APPROVE'
                            AND v.verdict ->> 'approver' <> n.requested_by
                    )
                    AND (
                        n.approvers_from = '[]'
                        -- No group has more places than approving members.
                        OR NOT EXISTS (
                            SELECT g.name FROM jsonb_array_elements(n.approvers_from) AS g (name)
                            GROUP BY g.name
                            HAVING count(*) > (
                                SELECT count(DISTINCT v.verdict ->> 'approver' COLLATE "C")
                                FROM jsonb_array_elements(e.verdicts) AS v (verdict)
                                WHERE v.verdict ->> 'decision' = 'APPROVE'
                                    AND v.verdict ->> 'approver' <> n.requested_by
                                    AND v.verdict -> 'groups' @> jsonb_build_array(g.name)
                            )
                        )
                    )
            )
        FROM approval_authority.events AS e
        WHERE e.namespace = n.namespace AND e.approval_id = n.id AND e.version = n.version
    ) IS NOT TRUE
    LIMIT 1;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    -- The schema's owner must be able to clean up despite a forged or missing event. So the owner
    -- is exempt if every updated approval is erased, is cancelled by a restore, or has the result
    -- UNKNOWN, which keeps its idempotency key from being replayed.
    IF pg_has_role(
            current_user, (SELECT c.relowner FROM pg_class AS c WHERE c.oid = TG_RELID), 'MEMBER')
        AND NOT EXISTS (
            SELECT n.id FROM new_approvals AS n
            WHERE n.erase_time IS NULL AND n.cancellation IS DISTINCT FROM '{"cause": "RESTORE"}'
                AND n.result IS DISTINCT FROM 'UNKNOWN')
    THEN
        RETURN NULL;
    END IF;
    RAISE EXCEPTION
        'check_verdicts: approval % lacks an event with its state, verdicts and cooldown, '
        'or has too few approvers besides its requester, or none from a required group', id_
        USING ERRCODE = 'insufficient_privilege';
END
$$;
COMMENT ON FUNCTION check_verdicts() IS
    'Checks that each updated approval has the same state, verdicts, cooldown_end, stale_time and '
    'cancellation as the event with its version. An APPROVED one also needs approving verdicts '
    'from enough principals other than the requester, including every required group';
CREATE TRIGGER approvals_verdicts AFTER UPDATE ON approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION check_verdicts();

CREATE FUNCTION check_reasons() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NEW.additional_reasons <> OLD.additional_reasons || (
        SELECT coalesce(jsonb_agg(e.note ORDER BY e.version), '[]')
        FROM approval_authority.events AS e
        WHERE e.namespace = NEW.namespace AND e.approval_id = NEW.id
            AND e.version > OLD.version AND e.version <= NEW.version AND e.type = 'REASON_ADDED'
    ) THEN
        RAISE EXCEPTION 'check_reasons: approval % lacks events with its reasons', NEW.id
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION check_reasons() IS 'Checks that events show each additional reason';
CREATE TRIGGER approvals_reasons AFTER UPDATE ON approvals
    FOR EACH ROW WHEN (OLD.state = 'PENDING' AND NEW.additional_reasons <> OLD.additional_reasons)
    EXECUTE FUNCTION check_reasons();
