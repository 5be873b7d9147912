-- Approvals in their current state, and the list of the open ones. The next part has their guards.

CREATE TABLE approvals (
    namespace          text COLLATE "C" NOT NULL,
    id                 uuid        NOT NULL,
    workspace_id       text COLLATE "C",
    action             text COLLATE "C" NOT NULL,
    context            text        NOT NULL,
    request_hash       bytea       NOT NULL,
    denial_hash        bytea,
    requested_by       text COLLATE "C" NOT NULL,
    requester_alias    text,
    on_behalf_of       text COLLATE "C" NOT NULL,
    reason             text        NOT NULL,
    approvals_required integer     NOT NULL,
    self_approval      boolean     NOT NULL DEFAULT false,
    approved_ttl_ms    bigint      NOT NULL,
    deny_cooldown_ms   bigint      NOT NULL,
    escalate_after_ms  jsonb       NOT NULL DEFAULT '[]',
    policy_digest      text        NOT NULL,
    display_digest     text,
    create_time        timestamptz NOT NULL,
    approvers_from     jsonb       NOT NULL DEFAULT '[]',
    tags               jsonb,
    condition          text,
    series_hash        bytea,
    first_request_time timestamptz,
    budget_excess      jsonb,
    state              text COLLATE "C" NOT NULL,
    version            integer     NOT NULL,
    verdicts           jsonb       NOT NULL DEFAULT '[]',
    additional_reasons jsonb       NOT NULL DEFAULT '[]',
    expire_time        timestamptz NOT NULL,
    escalated_to       text,
    escalate_time      timestamptz,
    decide_time        timestamptz,
    consume_time       timestamptz,
    consumed_by        text COLLATE "C",
    consumed_key       text COLLATE "C",
    cooldown_end       timestamptz,
    result             text,
    close_time         timestamptz,
    closed_by          text,
    closed_by_alias    text,
    close_reason       text,
    cancellation       jsonb,
    stale_time         timestamptz,
    erase_time         timestamptz,
    CONSTRAINT approvals_pkey PRIMARY KEY (namespace, id),
    -- With NOT NULL instead, PostgreSQL 19 would ignore the predicate of approvals_workspace_idx.
    CONSTRAINT approvals_workspace_id_check CHECK (workspace_id IS NOT NULL),
    CONSTRAINT approvals_name_lengths_check CHECK (
        octet_length(workspace_id) BETWEEN 1 AND 512
        AND octet_length(action) BETWEEN 1 AND 64
        AND octet_length(on_behalf_of) <= 256
        AND octet_length(consumed_key) BETWEEN 1 AND 128),
    CONSTRAINT approvals_context_length_check CHECK (octet_length(context) BETWEEN 2 AND 65536),
    CONSTRAINT approvals_hash_lengths_check
        CHECK (octet_length(request_hash) = 32 AND octet_length(denial_hash) = 32),
    CONSTRAINT approvals_quorum_check CHECK (approvals_required >= 1),
    CONSTRAINT approvals_state_check CHECK (state IN (
        'PENDING', 'APPROVED', 'DENIED', 'CONSUMED',
        'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED')),
    CONSTRAINT approvals_result_check CHECK (result IN ('SUCCEEDED', 'FAILED', 'UNKNOWN')),
    CONSTRAINT approvals_version_check CHECK (version >= 1),
    CONSTRAINT approvals_pending_undecided_check CHECK (state <> 'PENDING' OR decide_time IS NULL),
    CONSTRAINT approvals_decide_time_check
        CHECK (state NOT IN ('APPROVED', 'DENIED', 'CONSUMED') OR decide_time IS NOT NULL),
    CONSTRAINT approvals_consume_time_check
        CHECK ((state = 'CONSUMED') = (consume_time IS NOT NULL)),
    CONSTRAINT approvals_consumed_by_check CHECK ((state = 'CONSUMED') = (consumed_by IS NOT NULL)),
    CONSTRAINT approvals_consumed_key_check CHECK (state = 'CONSUMED' OR consumed_key IS NULL),
    CONSTRAINT approvals_consumed_before_expiry_check CHECK (consume_time < expire_time),
    CONSTRAINT approvals_consumed_by_requester_check CHECK (consumed_by = requested_by),
    CONSTRAINT approvals_lifetime_check CHECK (state = 'DENIED'
        OR expire_time - decide_time <= approved_ttl_ms * interval '1 millisecond'),
    CONSTRAINT approvals_cooldown_end_check CHECK ((state = 'DENIED') = (cooldown_end IS NOT NULL)),
    CONSTRAINT approvals_result_state_check CHECK (state = 'CONSUMED' OR result IS NULL),
    CONSTRAINT approvals_close_state_check
        CHECK (state IN ('EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED') OR close_time IS NULL),
    CONSTRAINT approvals_cancellation_check
        CHECK ((state = 'CANCELLED') = (cancellation IS NOT NULL)),
    CONSTRAINT approvals_closed_by_alias_check
        CHECK (closed_by IS NOT NULL OR closed_by_alias IS NULL),
    CONSTRAINT approvals_close_time_check
        CHECK (close_time IS NOT NULL OR closed_by IS NULL AND close_reason IS NULL)
);
COMMENT ON TABLE approvals IS 'Each request for a human approval, in its current state';
COMMENT ON COLUMN approvals.namespace IS 'The namespace';
COMMENT ON COLUMN approvals.id IS 'UUIDv7, from the time of the database';
COMMENT ON COLUMN approvals.workspace_id IS
    'The workspace on which the operation acts; it need not be in workspaces';
COMMENT ON COLUMN approvals.action IS 'The operation''s name';
COMMENT ON COLUMN approvals.context IS
    'The operation''s parameters in RFC 8785 form: the bytes that were hashed';
COMMENT ON COLUMN approvals.request_hash IS
    'SHA-256(workspace_id || 0x00 || action || 0x00 || context)';
COMMENT ON COLUMN approvals.denial_hash IS
    'A denial applies to all requests with this hash. '
    'It is set only for proxied requests, whose variants have different contexts; null: '
    'request_hash is used';
COMMENT ON COLUMN approvals.requested_by IS 'The principal that called';
COMMENT ON COLUMN approvals.requester_alias IS
    'The name that the issuer of the requester''s token vouches for; null: none';
COMMENT ON COLUMN approvals.on_behalf_of IS 'The person for whom it asked; empty: nobody';
COMMENT ON COLUMN approvals.reason IS 'The requester''s reason, for approvers';
COMMENT ON COLUMN approvals.approvals_required IS
    'The quorum: how many people must give an approving verdict. Fixed when the request is created';
COMMENT ON COLUMN approvals.self_approval IS 'Whether the person in on_behalf_of may approve';
COMMENT ON COLUMN approvals.approved_ttl_ms IS
    'How many milliseconds it stays usable once the quorum is reached';
COMMENT ON COLUMN approvals.deny_cooldown_ms IS
    'Milliseconds for which a denial refuses the same request';
COMMENT ON COLUMN approvals.escalate_after_ms IS
    'Milliseconds from create_time to each escalation while pending, rising';
COMMENT ON COLUMN approvals.policy_digest IS 'SHA-256 (hex) of the policy at the request';
COMMENT ON COLUMN approvals.display_digest IS
    'Identifies the action''s display settings (title, money and diff) at the request. '
    'If the policy has changed them since, the request is shown with raw values';
COMMENT ON COLUMN approvals.create_time IS 'Time of the request';
COMMENT ON COLUMN approvals.approvers_from IS
    'Required groups. Each entry needs a different approver, so a group can occur twice';
COMMENT ON COLUMN approvals.tags IS
    'The tags of its workspace and the ancestors at the request; '
    'null: none, or the request did not depend on the tree';
COMMENT ON COLUMN approvals.condition IS
    'The condition of the policy that set the terms; null: they are those of the action';
COMMENT ON COLUMN approvals.series_hash IS
    'Identifies its series; null: its action has no `series_key`';
COMMENT ON COLUMN approvals.first_request_time IS
    'When its operation was first requested, if it continues an earlier request of its series';
COMMENT ON COLUMN approvals.budget_excess IS
    'Why a budget did not allow the operation; null: no budget applies';
COMMENT ON COLUMN approvals.stale_time IS
    'When another operation of its series ran and made it stale; null: it is not stale';
COMMENT ON COLUMN approvals.state IS 'PENDING and APPROVED are open, all others final';
COMMENT ON COLUMN approvals.version IS 'Number of its events';
COMMENT ON COLUMN approvals.verdicts IS
    'The last verdict of each approver, oldest first, as in its last event';
COMMENT ON COLUMN approvals.additional_reasons IS
    'Up to four other reasons that the requester gave for the same request';
COMMENT ON COLUMN approvals.expire_time IS 'When it expires while open';
COMMENT ON COLUMN approvals.escalated_to IS 'The last ancestor workspace that was asked';
COMMENT ON COLUMN approvals.escalate_time IS 'While pending: time of the next escalation';
COMMENT ON COLUMN approvals.decide_time IS 'When it was approved or denied';
COMMENT ON COLUMN approvals.consume_time IS 'When it was consumed';
COMMENT ON COLUMN approvals.consumed_by IS 'The principal that consumed it';
COMMENT ON COLUMN approvals.consumed_key IS 'The idempotency key of that call; null: none';
COMMENT ON COLUMN approvals.cooldown_end IS
    'After a denial: until this time, the same operation is denied for every requester. '
    'An approver can end the cooldown earlier';
COMMENT ON COLUMN approvals.result IS 'The operation''s result, as reported';
COMMENT ON COLUMN approvals.close_time IS 'When it expired, or was withdrawn, revoked or cancelled';
COMMENT ON COLUMN approvals.closed_by IS
    'The principal that withdrew or revoked it, or caused its cancellation; '
    'null: the service itself';
COMMENT ON COLUMN approvals.closed_by_alias IS
    'The name that its issuer vouches for; null: none, or the requester withdrew it';
COMMENT ON COLUMN approvals.close_reason IS 'That principal''s reason';
COMMENT ON COLUMN approvals.cancellation IS
    'Once CANCELLED: the cause, with the id of its stop or denial';
COMMENT ON COLUMN approvals.erase_time IS
    'When its names, reasons and context were erased. Only the schema''s owner can do this';

-- Updates of an approval stay within its page and write no index entries (HOT), because indexes
-- hold only immutable columns. The exceptions are written once, when it is closed.
ALTER TABLE approvals SET (fillfactor = 70);
-- Not compressed, so that pg_column_size() tells a reader their size without reading them.
ALTER TABLE approvals ALTER COLUMN verdicts SET STORAGE EXTERNAL;
-- The WHERE clause excludes no row. It only restricts this index to statements that filter by
-- workspace. Without it, after a VACUUM of the empty table, the planner would use this index for a
-- lookup by id, and read a whole namespace.
CREATE INDEX approvals_workspace_idx ON approvals (namespace, workspace_id, id)
    WHERE workspace_id IS NOT NULL;
COMMENT ON INDEX approvals_workspace_idx IS 'Lists a workspace, newest first';
CREATE INDEX approvals_runs_idx ON approvals (request_hash, namespace, consume_time)
    WHERE consume_time IS NOT NULL;
COMMENT ON INDEX approvals_runs_idx IS 'Finds the earlier runs of an operation';
CREATE INDEX approvals_action_runs_idx ON approvals (workspace_id, action, namespace, consume_time)
    WHERE consumed_by IS NOT NULL;
COMMENT ON INDEX approvals_action_runs_idx IS 'Finds the last run of an action in a workspace';
CREATE INDEX approvals_restored_idx ON approvals (request_hash, namespace, close_time)
    WHERE cancellation = '{"cause": "RESTORE"}';
COMMENT ON INDEX approvals_restored_idx IS
    'Finds the approvals of an operation that may have run after a backup';
-- The predicate cannot read the state, or no decision would be a HOT update. So it recognises a
-- revocation by its actor: the requester withdraws, and an expiry has no actor.
CREATE INDEX approvals_revoked_idx
    ON approvals (coalesce(denial_hash, request_hash), namespace, close_time)
    WHERE cancellation IS NULL AND closed_by <> requested_by;
COMMENT ON INDEX approvals_revoked_idx IS
    'Finds the last approval of an operation that a person revoked';
CREATE INDEX approvals_action_revoked_idx ON approvals (workspace_id, action, namespace, close_time)
    WHERE cancellation IS NULL AND closed_by <> requested_by;
COMMENT ON INDEX approvals_action_revoked_idx IS
    'Finds the last approval of an action in a workspace that a person revoked';
CREATE INDEX approvals_stopped_idx
    ON approvals (coalesce(denial_hash, request_hash), namespace, close_time)
    WHERE cancellation ->> 'cause' = 'STOP';
COMMENT ON INDEX approvals_stopped_idx IS
    'Finds the last approval of an operation that a stop cancelled';
-- Statistics would keep unsalted hashes after an erasure.
ALTER INDEX approvals_revoked_idx ALTER COLUMN 1 SET STATISTICS 0;
ALTER INDEX approvals_stopped_idx ALTER COLUMN 1 SET STATISTICS 0;
CREATE INDEX approvals_proxied_runs_idx ON approvals (denial_hash, namespace, consume_time)
    WHERE denial_hash IS NOT NULL AND consume_time IS NOT NULL;
COMMENT ON INDEX approvals_proxied_runs_idx IS
    'Finds the last run of any variant of a proxied request';
CREATE UNIQUE INDEX approvals_idempotency_key ON approvals (namespace, requested_by, consumed_key)
    WHERE consumed_key IS NOT NULL;
COMMENT ON INDEX approvals_idempotency_key IS
    'A principal can consume only one approval with each idempotency key. '
    'The index can use requested_by, because consumed_by always equals it';

CREATE TABLE open_approvals (
    namespace    text COLLATE "C" NOT NULL,
    approval_id  uuid        NOT NULL,
    workspace_id text COLLATE "C" NOT NULL,
    action       text COLLATE "C" NOT NULL,
    request_hash bytea       NOT NULL,
    denial_hash  bytea,
    series_hash  bytea,
    requested_by text COLLATE "C" NOT NULL,
    on_behalf_of text COLLATE "C" NOT NULL,
    wake_time    timestamptz NOT NULL,
    CONSTRAINT open_approvals_pkey PRIMARY KEY (namespace, approval_id),
    CONSTRAINT open_approvals_operation_key
        UNIQUE (namespace, workspace_id, request_hash, requested_by, on_behalf_of)
);
COMMENT ON TABLE open_approvals IS
    'The approvals that are pending, or approved and unused. Triggers on approvals add and delete '
    'them, so the service cannot hide one, or open two for the same operation, requester and '
    'on_behalf_of. The rows of namespace * are samples for the planner';
COMMENT ON COLUMN open_approvals.namespace IS 'The namespace';
COMMENT ON COLUMN open_approvals.approval_id IS 'The approval. Its state is in approvals';
COMMENT ON COLUMN open_approvals.workspace_id IS 'As in approvals';
COMMENT ON COLUMN open_approvals.action IS 'As in approvals';
COMMENT ON COLUMN open_approvals.request_hash IS 'As in approvals';
COMMENT ON COLUMN open_approvals.denial_hash IS 'As in approvals';
COMMENT ON COLUMN open_approvals.series_hash IS 'As in approvals';
COMMENT ON COLUMN open_approvals.requested_by IS 'As in approvals';
COMMENT ON COLUMN open_approvals.on_behalf_of IS 'As in approvals';
COMMENT ON COLUMN open_approvals.wake_time IS
    'When the deadlines job looks at it. '
    'A hint: never later than the time at which it expires or escalates, but it can be earlier';
CREATE INDEX open_approvals_denial_hash_idx ON open_approvals (namespace, denial_hash)
    WHERE denial_hash IS NOT NULL;
COMMENT ON INDEX open_approvals_denial_hash_idx IS
    'Finds the open approvals that a denial closes. Approvals without a denial_hash are found by '
    'their request_hash';
CREATE INDEX open_approvals_series_idx ON open_approvals (namespace, series_hash)
    WHERE series_hash IS NOT NULL;
COMMENT ON INDEX open_approvals_series_idx IS 'Finds the approvals that a run makes stale';
CREATE INDEX open_approvals_namespace_wake_time_idx ON open_approvals (namespace, wake_time);
COMMENT ON INDEX open_approvals_namespace_wake_time_idx IS
    'Finds the due approvals of one namespace';
CREATE INDEX open_approvals_wake_time_idx ON open_approvals (wake_time)
    WHERE namespace <> '*';
COMMENT ON INDEX open_approvals_wake_time_idx IS 'Finds the due approvals of all namespaces';

CREATE FUNCTION add_open_approvals() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO approval_authority.open_approvals (
        namespace, approval_id, workspace_id, request_hash, denial_hash, series_hash,
        requested_by, on_behalf_of, action, wake_time)
    SELECT n.namespace, n.id, n.workspace_id, n.request_hash, n.denial_hash, n.series_hash,
        n.requested_by, n.on_behalf_of, n.action, least(n.expire_time, n.escalate_time)
    FROM new_approvals AS n WHERE n.state IN ('PENDING', 'APPROVED');
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION add_open_approvals() IS 'Adds new approvals to open_approvals';
CREATE TRIGGER approvals_opened AFTER INSERT ON approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION add_open_approvals();

CREATE FUNCTION delete_open_approvals() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    closed record;
BEGIN
    -- Delete row by row, because for a join the planner may scan all open approvals.
    FOR closed IN
        SELECT n.namespace, n.id FROM new_approvals AS n
        WHERE n.state NOT IN ('PENDING', 'APPROVED')
    LOOP
        DELETE FROM approval_authority.open_approvals AS o
        WHERE o.namespace = closed.namespace AND o.approval_id = closed.id;
    END LOOP;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION delete_open_approvals() IS
    'Deletes approvals from open_approvals when they reach a final state';
CREATE TRIGGER approvals_closed AFTER UPDATE ON approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION delete_open_approvals();

-- When a request is approved, it gets a new expire_time. If that is earlier than both the old
-- expire_time and the next escalation, this moves wake_time earlier. Otherwise wake_time is already
-- early enough.
CREATE FUNCTION advance_wake_time() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE approval_authority.open_approvals AS o
    SET wake_time = least(o.wake_time, NEW.expire_time)
    WHERE o.namespace = NEW.namespace AND o.approval_id = NEW.id;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION advance_wake_time() IS 'Moves an open approval''s wake_time earlier';
CREATE TRIGGER approvals_expire_earlier AFTER UPDATE ON approvals
    FOR EACH ROW
    WHEN (NEW.state = 'APPROVED' AND NEW.expire_time < least(OLD.expire_time, OLD.escalate_time))
    EXECUTE FUNCTION advance_wake_time();
