-- Reverts V12. It reads both tables, and blocks them meanwhile.
ALTER TABLE approval_authority.approvals
    ADD CONSTRAINT approvals_name_lengths_check CHECK (
        octet_length(workspace_id) BETWEEN 1 AND 512
        AND octet_length(action) BETWEEN 1 AND 64
        AND octet_length(on_behalf_of) <= 256
        AND octet_length(consumed_key) BETWEEN 1 AND 128),
    ADD CONSTRAINT approvals_context_length_check CHECK (octet_length(context) BETWEEN 2 AND 65536),
    ADD CONSTRAINT approvals_hash_lengths_check
        CHECK (octet_length(request_hash) = 32 AND octet_length(denial_hash) = 32),
    ADD CONSTRAINT approvals_quorum_check CHECK (approvals_required >= 1),
    ADD CONSTRAINT approvals_state_check CHECK (state IN (
        'PENDING', 'APPROVED', 'DENIED', 'CONSUMED',
        'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED')),
    ADD CONSTRAINT approvals_result_check CHECK (result IN ('SUCCEEDED', 'FAILED', 'UNKNOWN')),
    ADD CONSTRAINT approvals_version_check CHECK (version >= 1),
    ADD CONSTRAINT approvals_pending_undecided_check
        CHECK (state <> 'PENDING' OR decide_time IS NULL),
    ADD CONSTRAINT approvals_decide_time_check
        CHECK (state NOT IN ('APPROVED', 'DENIED', 'CONSUMED') OR decide_time IS NOT NULL),
    ADD CONSTRAINT approvals_consume_time_check
        CHECK ((state = 'CONSUMED') = (consume_time IS NOT NULL)),
    ADD CONSTRAINT approvals_consumed_by_check
        CHECK ((state = 'CONSUMED') = (consumed_by IS NOT NULL)),
    ADD CONSTRAINT approvals_consumed_key_check CHECK (state = 'CONSUMED' OR consumed_key IS NULL),
    ADD CONSTRAINT approvals_consumed_before_expiry_check CHECK (consume_time < expire_time),
    ADD CONSTRAINT approvals_consumed_by_requester_check CHECK (consumed_by = requested_by),
    ADD CONSTRAINT approvals_lifetime_check CHECK (state = 'DENIED'
        OR expire_time - decide_time <= approved_ttl_ms * interval '1 millisecond'),
    ADD CONSTRAINT approvals_cooldown_end_check
        CHECK ((state = 'DENIED') = (cooldown_end IS NOT NULL)),
    ADD CONSTRAINT approvals_result_state_check CHECK (state = 'CONSUMED' OR result IS NULL),
    ADD CONSTRAINT approvals_close_state_check
        CHECK (state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED') OR close_time IS NULL),
    ADD CONSTRAINT approvals_cancellation_check
        CHECK ((state = 'CANCELLED') = (cancellation IS NOT NULL)),
    ADD CONSTRAINT approvals_closed_by_alias_check
        CHECK (closed_by IS NOT NULL OR closed_by_alias IS NULL),
    ADD CONSTRAINT approvals_close_time_check
        CHECK (close_time IS NOT NULL OR closed_by IS NULL AND close_reason IS NULL);
ALTER TABLE approval_authority.events
    ADD CONSTRAINT events_type_check CHECK (type IN (
        'REQUESTED', 'ESCALATED', 'REVIEWED', 'APPROVED', 'DENIED', 'CONSUMED',
        'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED',
        'RESULT_REPORTED', 'REASON_ADDED', 'DENIAL_LIFTED', 'MARKED_STALE', 'VERDICT_VOIDED',
        'WORKSPACE_CREATED', 'WORKSPACE_MOVED', 'WORKSPACE_TAGS_CHANGED', 'WORKSPACE_DELETED',
        'STOPPED', 'RESUMED', 'BUDGET_USED')),
    ADD CONSTRAINT events_approval_columns_check CHECK (
        num_nonnulls(approval_id, version, state, verdicts, expire_time) = CASE
            WHEN type IN ('WORKSPACE_CREATED', 'WORKSPACE_MOVED', 'WORKSPACE_TAGS_CHANGED',
                'WORKSPACE_DELETED', 'STOPPED', 'RESUMED', 'BUDGET_USED') THEN 0
            ELSE 5
        END);
DROP TRIGGER approvals_rules ON approval_authority.approvals;
DROP TRIGGER events_rules ON approval_authority.events;
DROP FUNCTION approval_authority.check_approval();
DROP FUNCTION approval_authority.check_event();
DELETE FROM approval_authority.schema_compatibility WHERE migration = 12;
DELETE FROM approval_authority.schema_history WHERE version = 12;
