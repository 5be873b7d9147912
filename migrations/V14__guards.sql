-- The guards of approvals and events. They replace those of V1 and V12, with the same rules:
--
-- - check_change: A consumed approval never reopens, and no approval is extended.
-- - check_verdicts: A change needs an event, and APPROVED needs a quorum.
-- - check_approvals: The columns of an approval agree with its state.
-- - check_events: The log has no gaps, and no backdated or unknown events.
--
-- The service checks these rules itself, in crates/core/src/approval. Without the triggers, an
-- attacker who has the service's password could break them and leave no trace. An event must be
-- inserted before its approval is updated, or in the same statement.
--
-- Their form keeps a single call fast. For each statement, PostgreSQL parses every WHEN clause and
-- CHECK anew, and sets up all parts of a query, even those that it then skips. A function's
-- branch costs nothing until it is taken. Calling a function for each row slows a batch down, so
-- only the rules that need the old row do that.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

-- In the order in which a batch locks them.
LOCK TABLE approvals, events IN ACCESS EXCLUSIVE MODE;

DROP TRIGGER approvals_final_states ON approvals;
DROP TRIGGER approvals_version_and_times ON approvals;
DROP TRIGGER approvals_reasons ON approvals;
DROP TRIGGER approvals_rules ON approvals;
DROP TRIGGER events_rules ON events;
DROP TRIGGER events_revisions ON events;
DROP FUNCTION refuse_change(), check_reasons(), check_approval(), check_event(), check_revisions();

-- Each rule lists the changes that it allows, so any other change raises an error.
CREATE FUNCTION check_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    is_allowed boolean;
BEGIN
    CASE OLD.state
        WHEN 'PENDING' THEN
            is_allowed := NEW.state <> 'CONSUMED';
        WHEN 'APPROVED' THEN
            is_allowed := NEW.state IN ('CONSUMED', 'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED');
        -- It can only get its result. An unknown result can be replaced once.
        WHEN 'CONSUMED' THEN
            is_allowed := NEW.state = 'CONSUMED'
                AND (
                    OLD.result IS NULL
                    OR OLD.result = 'UNKNOWN' AND NEW.result IN ('SUCCEEDED', 'FAILED')
                )
                AND NEW.consume_time = OLD.consume_time
                AND NEW.consumed_key IS NOT DISTINCT FROM OLD.consumed_key;
        WHEN 'DENIED' THEN
            is_allowed := NEW.state = 'DENIED' AND NEW.cooldown_end < OLD.cooldown_end;
        ELSE
            is_allowed := false;
    END CASE;

    -- Once it is no longer pending, its verdicts and reasons are fixed. But an approval in any
    -- final state can be erased once.
    IF OLD.state <> 'PENDING' THEN
        is_allowed := is_allowed
                AND NEW.verdicts = OLD.verdicts AND NEW.additional_reasons = OLD.additional_reasons
            OR OLD.state <> 'APPROVED' AND NEW.state = OLD.state
                AND OLD.erase_time IS NULL AND NEW.erase_time IS NOT NULL;
    END IF;

    IF is_allowed IS NOT TRUE THEN
        RAISE EXCEPTION 'approval % is %: the rule approvals_final_states refuses this change',
            OLD.id, OLD.state USING ERRCODE = 'insufficient_privilege';
    END IF;

    -- The version never decreases, because that would bring back the verdicts of an earlier event.
    -- The times can change only when a pending request is decided before it expires. Neither rule
    -- reads the clock, which can step back.
    IF (
        NEW.version >= OLD.version AND (
            NEW.expire_time = OLD.expire_time
                AND NEW.decide_time IS NOT DISTINCT FROM OLD.decide_time
            OR OLD.state = 'PENDING' AND NEW.decide_time < OLD.expire_time
        )
    ) IS NOT TRUE THEN
        RAISE EXCEPTION 'approval % is %: the rule approvals_version_and_times refuses this change',
            OLD.id, OLD.state USING ERRCODE = 'insufficient_privilege';
    END IF;

    IF OLD.state = 'PENDING' AND NEW.additional_reasons <> OLD.additional_reasons THEN
        IF NEW.additional_reasons <> OLD.additional_reasons || (
            SELECT coalesce(jsonb_agg(e.note ORDER BY e.version), '[]')
            FROM approval_authority.events AS e
            WHERE e.namespace = NEW.namespace AND e.approval_id = NEW.id
                AND e.version > OLD.version AND e.version <= NEW.version AND e.type = 'REASON_ADDED'
        ) THEN
            RAISE EXCEPTION 'check_change: approval % lacks events with its reasons', NEW.id
                USING ERRCODE = 'insufficient_privilege';
        END IF;
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION check_change() IS
    'Checks that the old state of an approval allows its change, and that events show each '
    'additional reason';
CREATE TRIGGER approvals_changes AFTER UPDATE ON approvals
    FOR EACH ROW EXECUTE FUNCTION check_change();

-- Every updated approval must match the event that has its version. That leaves a trace, because
-- the service can never change an event, and cannot delete it for a day.
CREATE OR REPLACE FUNCTION check_verdicts() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    changed record;
    is_any_approved boolean := false;
    forged uuid;
BEGIN
    FOR changed IN
        SELECT n.id, n.state, (
            SELECT e.state = n.state
                AND e.verdicts = n.verdicts
                AND e.cooldown_end IS NOT DISTINCT FROM n.cooldown_end
                AND e.stale_time IS NOT DISTINCT FROM n.stale_time
                AND e.cancellation IS NOT DISTINCT FROM n.cancellation
                AND (n.state <> 'APPROVED' OR e.type = 'APPROVED')
            FROM approval_authority.events AS e
            WHERE e.namespace = n.namespace AND e.approval_id = n.id AND e.version = n.version
        ) AS has_event
        FROM new_approvals AS n
    LOOP
        IF changed.has_event IS NOT TRUE THEN
            forged := changed.id;
        ELSIF changed.state = 'APPROVED' THEN
            is_any_approved := true;
        END IF;
    END LOOP;

    -- The quorum counts principals, because only the policy knows which of them are one person.
    IF forged IS NULL AND is_any_approved THEN
        SELECT n.id INTO forged FROM new_approvals AS n
        WHERE n.state = 'APPROVED' AND (
            n.approvals_required <= (
                SELECT count(DISTINCT v.verdict ->> 'approver' COLLATE "C")
                FROM jsonb_array_elements(n.verdicts) AS v (verdict)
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
                        FROM jsonb_array_elements(n.verdicts) AS v (verdict)
                        WHERE v.verdict ->> 'decision' = 'APPROVE'
                            AND v.verdict ->> 'approver' <> n.requested_by
                            AND v.verdict -> 'groups' @> jsonb_build_array(g.name)
                    )
                )
            )
        ) IS NOT TRUE;
    END IF;

    IF forged IS NULL THEN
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
        'or has too few approvers besides its requester, or none from a required group', forged
        USING ERRCODE = 'insufficient_privilege';
END
$$;

-- Each WHEN is a rule, and the CASE finds the first one that is false. So, as in a constraint, a
-- rule whose value is null holds.
CREATE FUNCTION check_approvals() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    broken record;
BEGIN
    SELECT checked.id, checked.rule INTO broken FROM (
        SELECT n.id, CASE false
            WHEN n.state IN (
                    'PENDING', 'APPROVED', 'DENIED', 'CONSUMED',
                    'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED')
                THEN 'approvals_state_check'
            WHEN octet_length(n.workspace_id) BETWEEN 1 AND 512
                    AND octet_length(n.action) BETWEEN 1 AND 64
                    AND octet_length(n.on_behalf_of) <= 256
                    AND octet_length(n.consumed_key) BETWEEN 1 AND 128
                THEN 'approvals_name_lengths_check'
            WHEN octet_length(n.context) BETWEEN 2 AND 65536
                THEN 'approvals_context_length_check'
            WHEN octet_length(n.request_hash) = 32 AND octet_length(n.denial_hash) = 32
                THEN 'approvals_hash_lengths_check'
            WHEN n.approvals_required >= 1
                THEN 'approvals_quorum_check'
            WHEN n.version >= 1
                THEN 'approvals_version_check'

            WHEN (n.state = 'CONSUMED') = (n.consume_time IS NOT NULL)
                THEN 'approvals_consume_time_check'
            WHEN (n.state = 'CONSUMED') = (n.consumed_by IS NOT NULL)
                THEN 'approvals_consumed_by_check'
            WHEN n.state = 'CONSUMED' OR n.consumed_key IS NULL
                THEN 'approvals_consumed_key_check'
            WHEN n.consume_time < n.expire_time
                THEN 'approvals_consumed_before_expiry_check'
            WHEN n.consumed_by = n.requested_by
                THEN 'approvals_consumed_by_requester_check'
            WHEN n.result IN ('SUCCEEDED', 'FAILED', 'UNKNOWN')
                THEN 'approvals_result_check'
            WHEN n.state = 'CONSUMED' OR n.result IS NULL
                THEN 'approvals_result_state_check'

            WHEN n.state <> 'PENDING' OR n.decide_time IS NULL
                THEN 'approvals_pending_undecided_check'
            WHEN n.state NOT IN ('APPROVED', 'DENIED', 'CONSUMED') OR n.decide_time IS NOT NULL
                THEN 'approvals_decide_time_check'
            WHEN n.state = 'DENIED'
                    OR n.expire_time - n.decide_time <= n.approved_ttl_ms * interval '1 ms'
                THEN 'approvals_lifetime_check'
            WHEN (n.state = 'DENIED') = (n.cooldown_end IS NOT NULL)
                THEN 'approvals_cooldown_end_check'

            WHEN n.state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED')
                    OR n.close_time IS NULL
                THEN 'approvals_close_state_check'
            WHEN (n.state = 'CANCELLED') = (n.cancellation IS NOT NULL)
                THEN 'approvals_cancellation_check'
            WHEN n.closed_by IS NOT NULL OR n.closed_by_alias IS NULL
                THEN 'approvals_closed_by_alias_check'
            WHEN n.close_time IS NOT NULL OR n.closed_by IS NULL AND n.close_reason IS NULL
                THEN 'approvals_close_time_check'
        END AS rule
        FROM new_approvals AS n OFFSET 0
    ) AS checked
    WHERE checked.rule IS NOT NULL;

    IF FOUND THEN
        RAISE EXCEPTION 'approval % violates the rule %', broken.id, broken.rule
            USING ERRCODE = 'check_violation', CONSTRAINT = broken.rule;
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION check_approvals() IS
    'Raises an error that names the first rule which a row of approvals violates';
CREATE TRIGGER approvals_inserted AFTER INSERT ON approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION check_approvals();
CREATE TRIGGER approvals_updated AFTER UPDATE ON approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION check_approvals();

CREATE FUNCTION check_events() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    event record;
    is_backdated boolean := false;
BEGIN
    -- NOT EXISTS could become a scan of all events. With `=` instead of BETWEEN, the planner would
    -- ignore the ORDER BY, which makes it choose the primary key.
    FOR event IN
        SELECT n.namespace, n.revision,
            num_nonnulls(n.approval_id, n.version, n.state, n.verdicts, n.expire_time) = CASE
                WHEN n.type IN (
                    'REQUESTED', 'ESCALATED', 'REVIEWED', 'APPROVED', 'DENIED', 'CONSUMED',
                    'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED', 'RESULT_REPORTED',
                    'REASON_ADDED', 'DENIAL_LIFTED', 'MARKED_STALE', 'VERDICT_VOIDED')
                THEN 5
                WHEN n.type IN (
                    'WORKSPACE_CREATED', 'WORKSPACE_MOVED', 'WORKSPACE_TAGS_CHANGED',
                    'WORKSPACE_DELETED', 'STOPPED', 'RESUMED', 'BUDGET_USED')
                THEN 0
            END AS has_its_columns,
            (
                SELECT e.revision FROM approval_authority.events AS e
                WHERE e.namespace = n.namespace
                    AND e.revision BETWEEN n.revision - 1 AND n.revision - 1
                ORDER BY e.namespace, e.revision LIMIT 1
            ) IS NOT NULL AS has_predecessor,
            n.event_time < approval_authority.clock() - interval '1 hour' AS is_old
        FROM new_events AS n
    LOOP
        CONTINUE WHEN event.has_its_columns AND event.has_predecessor AND NOT event.is_old;

        IF event.has_its_columns IS NOT TRUE THEN
            RAISE EXCEPTION 'event % has an unknown type, or columns of another', event.revision
                USING ERRCODE = 'check_violation', CONSTRAINT = CASE
                    WHEN event.has_its_columns IS NULL THEN 'events_type_check'
                    ELSE 'events_approval_columns_check'
                END;
        END IF;
        CONTINUE WHEN TG_OP = 'UPDATE';

        IF NOT event.has_predecessor THEN
            PERFORM l.namespace FROM approval_authority.logs AS l
            WHERE l.namespace = event.namespace AND l.floor_revision = event.revision - 1;
            IF NOT FOUND THEN
                RAISE EXCEPTION 'revision % does not continue its log', event.revision
                    USING ERRCODE = 'insufficient_privilege';
            END IF;
        END IF;
        is_backdated := is_backdated OR event.is_old;
    END LOOP;

    -- Retention could immediately delete a backdated event. The owner is exempt, because it could
    -- drop this trigger anyway.
    IF is_backdated THEN
        IF NOT pg_has_role(
            current_user, (SELECT c.relowner FROM pg_class AS c WHERE c.oid = TG_RELID), 'MEMBER')
        THEN
            RAISE EXCEPTION 'an event is more than an hour old'
                USING ERRCODE = 'insufficient_privilege';
        END IF;
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION check_events() IS
    'Checks that an event has a known type, and an approval''s columns exactly if it is about one. '
    'A new event must also continue its log without a gap, and be less than an hour old';
CREATE TRIGGER events_inserted AFTER INSERT ON events
    REFERENCING NEW TABLE AS new_events
    FOR EACH STATEMENT EXECUTE FUNCTION check_events();
CREATE TRIGGER events_updated AFTER UPDATE ON events
    REFERENCING NEW TABLE AS new_events
    FOR EACH STATEMENT EXECUTE FUNCTION check_events();

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (14, '0.1.0');
