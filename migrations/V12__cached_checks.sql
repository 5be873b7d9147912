-- The CHECK constraints of approvals and events become triggers with the same rules and names.
-- PostgreSQL parses and plans a table's constraints anew for every statement, but caches the plans
-- of a PL/pgSQL function.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

-- In the order in which a batch locks them.
LOCK TABLE approvals, events IN ACCESS EXCLUSIVE MODE;

-- Each WHEN is a rule, and the CASE finds the first one that is false. So, as in a constraint, a
-- rule whose value is null holds.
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

ALTER TABLE approvals
    DROP CONSTRAINT approvals_state_check,
    DROP CONSTRAINT approvals_name_lengths_check,
    DROP CONSTRAINT approvals_context_length_check,
    DROP CONSTRAINT approvals_hash_lengths_check,
    DROP CONSTRAINT approvals_quorum_check,
    DROP CONSTRAINT approvals_version_check,
    DROP CONSTRAINT approvals_consume_time_check,
    DROP CONSTRAINT approvals_consumed_by_check,
    DROP CONSTRAINT approvals_consumed_key_check,
    DROP CONSTRAINT approvals_consumed_before_expiry_check,
    DROP CONSTRAINT approvals_consumed_by_requester_check,
    DROP CONSTRAINT approvals_result_check,
    DROP CONSTRAINT approvals_result_state_check,
    DROP CONSTRAINT approvals_pending_undecided_check,
    DROP CONSTRAINT approvals_decide_time_check,
    DROP CONSTRAINT approvals_lifetime_check,
    DROP CONSTRAINT approvals_cooldown_end_check,
    DROP CONSTRAINT approvals_close_state_check,
    DROP CONSTRAINT approvals_cancellation_check,
    DROP CONSTRAINT approvals_closed_by_alias_check,
    DROP CONSTRAINT approvals_close_time_check;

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

ALTER TABLE events
    DROP CONSTRAINT events_type_check,
    DROP CONSTRAINT events_approval_columns_check;

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (12, '0.1.0');
