-- Reverts V14 to the guards of V1 and V12.
SET search_path = approval_authority, pg_catalog, pg_temp;

DROP FUNCTION check_change(), check_approvals(), check_events() CASCADE;

CREATE FUNCTION refuse_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'approval % is %: the trigger % refuses this change', OLD.id, OLD.state, TG_NAME
        USING ERRCODE = 'insufficient_privilege';
END
$$;
COMMENT ON FUNCTION refuse_change() IS 'Refuses to change an approval';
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
CREATE TRIGGER approvals_version_and_times AFTER UPDATE ON approvals
    FOR EACH ROW WHEN ((
        NEW.version >= OLD.version AND (
            NEW.expire_time = OLD.expire_time
                AND NEW.decide_time IS NOT DISTINCT FROM OLD.decide_time
            OR OLD.state = 'PENDING' AND NEW.decide_time < OLD.expire_time
        )
    ) IS NOT TRUE)
    EXECUTE FUNCTION refuse_change();

CREATE OR REPLACE FUNCTION check_verdicts() RETURNS trigger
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

CREATE FUNCTION check_revisions() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    first_ bigint;
    oldest timestamptz;
BEGIN
    -- Two lookups for each log. NOT EXISTS can become a scan of all events. Finding the newest
    -- revision is also slower, because a backward scan reads a whole index page. With `=` instead
    -- of BETWEEN, the planner would ignore the ORDER BY, which makes it choose the primary key.
    SELECT min(n.oldest), min(n.first) FILTER (
        WHERE n.last - n.first + 1 <> n.events
            OR (
                SELECT e.revision FROM approval_authority.events AS e
                WHERE e.namespace = n.namespace AND e.revision BETWEEN n.first - 1 AND n.first - 1
                ORDER BY e.namespace, e.revision LIMIT 1
            ) IS NULL
                AND (
                    SELECT l.floor_revision FROM approval_authority.logs AS l
                    WHERE l.namespace = n.namespace
                ) IS DISTINCT FROM n.first - 1
    )
    INTO oldest, first_
    FROM (
        SELECT n.namespace, min(n.revision) AS first, max(n.revision) AS last, count(*) AS events,
            min(n.event_time) AS oldest
        FROM new_events AS n GROUP BY n.namespace
    ) AS n;
    IF first_ IS NOT NULL THEN
        RAISE EXCEPTION 'revision % does not continue its log', first_
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    -- Retention could immediately delete a backdated event. The owner is exempt, because it could
    -- drop this trigger anyway.
    IF oldest < approval_authority.clock() - interval '1 hour'
        AND NOT pg_has_role(
            current_user, (SELECT c.relowner FROM pg_class AS c WHERE c.oid = TG_RELID), 'MEMBER')
    THEN
        RAISE EXCEPTION 'an event is more than an hour old'
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION check_revisions() IS
    'Checks that new events continue their log without a gap, and are new';
CREATE TRIGGER events_revisions AFTER INSERT ON events
    REFERENCING NEW TABLE AS new_events
    FOR EACH STATEMENT EXECUTE FUNCTION check_revisions();

CREATE FUNCTION check_approval() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    broken text := CASE false
        WHEN NEW.state IN (
                'PENDING', 'APPROVED', 'DENIED', 'CONSUMED',
                'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED')
            THEN 'approvals_state_check'
        WHEN octet_length(NEW.workspace_id) BETWEEN 1 AND 512
                AND octet_length(NEW.action) BETWEEN 1 AND 64
                AND octet_length(NEW.on_behalf_of) <= 256
                AND octet_length(NEW.consumed_key) BETWEEN 1 AND 128
            THEN 'approvals_name_lengths_check'
        WHEN octet_length(NEW.context) BETWEEN 2 AND 65536
            THEN 'approvals_context_length_check'
        WHEN octet_length(NEW.request_hash) = 32 AND octet_length(NEW.denial_hash) = 32
            THEN 'approvals_hash_lengths_check'
        WHEN NEW.approvals_required >= 1
            THEN 'approvals_quorum_check'
        WHEN NEW.version >= 1
            THEN 'approvals_version_check'

        WHEN (NEW.state = 'CONSUMED') = (NEW.consume_time IS NOT NULL)
            THEN 'approvals_consume_time_check'
        WHEN (NEW.state = 'CONSUMED') = (NEW.consumed_by IS NOT NULL)
            THEN 'approvals_consumed_by_check'
        WHEN NEW.state = 'CONSUMED' OR NEW.consumed_key IS NULL
            THEN 'approvals_consumed_key_check'
        WHEN NEW.consume_time < NEW.expire_time
            THEN 'approvals_consumed_before_expiry_check'
        WHEN NEW.consumed_by = NEW.requested_by
            THEN 'approvals_consumed_by_requester_check'
        WHEN NEW.result IN ('SUCCEEDED', 'FAILED', 'UNKNOWN')
            THEN 'approvals_result_check'
        WHEN NEW.state = 'CONSUMED' OR NEW.result IS NULL
            THEN 'approvals_result_state_check'

        WHEN NEW.state <> 'PENDING' OR NEW.decide_time IS NULL
            THEN 'approvals_pending_undecided_check'
        WHEN NEW.state NOT IN ('APPROVED', 'DENIED', 'CONSUMED') OR NEW.decide_time IS NOT NULL
            THEN 'approvals_decide_time_check'
        WHEN NEW.state = 'DENIED'
                OR NEW.expire_time - NEW.decide_time <= NEW.approved_ttl_ms * interval '1 ms'
            THEN 'approvals_lifetime_check'
        WHEN (NEW.state = 'DENIED') = (NEW.cooldown_end IS NOT NULL)
            THEN 'approvals_cooldown_end_check'

        WHEN NEW.state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED') OR NEW.close_time IS NULL
            THEN 'approvals_close_state_check'
        WHEN (NEW.state = 'CANCELLED') = (NEW.cancellation IS NOT NULL)
            THEN 'approvals_cancellation_check'
        WHEN NEW.closed_by IS NOT NULL OR NEW.closed_by_alias IS NULL
            THEN 'approvals_closed_by_alias_check'
        WHEN NEW.close_time IS NOT NULL OR NEW.closed_by IS NULL AND NEW.close_reason IS NULL
            THEN 'approvals_close_time_check'
    END;
BEGIN
    IF broken IS NOT NULL THEN
        RAISE EXCEPTION 'approval % violates the rule %', NEW.id, broken
            USING ERRCODE = 'check_violation', CONSTRAINT = broken;
    END IF;
    RETURN NEW;
END
$$;
COMMENT ON FUNCTION check_approval() IS
    'Raises an error that names the first rule which a row of approvals violates';
CREATE TRIGGER approvals_rules BEFORE INSERT OR UPDATE ON approvals
    FOR EACH ROW EXECUTE FUNCTION check_approval();

CREATE FUNCTION check_event() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    approval_columns integer :=
        num_nonnulls(NEW.approval_id, NEW.version, NEW.state, NEW.verdicts, NEW.expire_time);
    broken text;
BEGIN
    IF NEW.type IN (
        'REQUESTED', 'ESCALATED', 'REVIEWED', 'APPROVED', 'DENIED', 'CONSUMED',
        'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED',
        'RESULT_REPORTED', 'REASON_ADDED', 'DENIAL_LIFTED', 'MARKED_STALE', 'VERDICT_VOIDED')
    THEN
        broken := CASE WHEN approval_columns <> 5 THEN 'events_approval_columns_check' END;
    ELSIF NEW.type IN (
        'WORKSPACE_CREATED', 'WORKSPACE_MOVED', 'WORKSPACE_TAGS_CHANGED', 'WORKSPACE_DELETED',
        'STOPPED', 'RESUMED', 'BUDGET_USED')
    THEN
        broken := CASE WHEN approval_columns <> 0 THEN 'events_approval_columns_check' END;
    ELSE
        broken := 'events_type_check';
    END IF;

    IF broken IS NOT NULL THEN
        RAISE EXCEPTION 'event % violates the rule %', NEW.revision, broken
            USING ERRCODE = 'check_violation', CONSTRAINT = broken;
    END IF;
    RETURN NEW;
END
$$;
COMMENT ON FUNCTION check_event() IS
    'Checks that an event has a known type, and an approval''s columns exactly if it is about one';
CREATE TRIGGER events_rules BEFORE INSERT OR UPDATE ON events
    FOR EACH ROW EXECUTE FUNCTION check_event();

DELETE FROM schema_compatibility WHERE migration = 14;
DELETE FROM schema_history WHERE version = 14;
RESET search_path;
