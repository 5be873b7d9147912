-- The schema: workspaces, approvals, denials, and the event log of each namespace.
--
-- Until the first release, changes edit this file. After it, each change is a new migration
-- with a reversal in revert/. Migrations are additive, so that servers of the previous release
-- keep working.
--
-- Indexed text uses the collation "C". Other collations can change their order with an operating
-- system update. Lookups would then miss rows, and a unique index would accept a duplicate.
--
-- Contents (search for "==="):
--
--   1. Schema versions and restores
--   2. Logs and their locks
--   3. Approvals
--   4. Denials, budget blocks and series
--   5. Events and budget uses
--   6. Workspaces
--   7. Passkeys and sessions
--   8. Notification endpoints
--   9. Merkle trees
--  10. Aliases and proxy traffic counts
--  11. Stops
--  12. The clock and passkey registration
--  13. Retention
--  14. Triggers that maintain budget_uses and open_approvals
--  15. Guards for approvals, denials and events
--  16. Planner settings and sample rows
--  17. Guards for workspaces and stops
--  18. Triggers that maintain stop_changes
--  19. The oldest compatible server
--
-- These guards ensure that an approval is used only once:
--
--   open_approvals_operation_key (section 3)   one open approval per operation and requester
--   approvals_idempotency_key (section 3)      a caller's key consumes only one approval
--   approvals_final_states (section 15)        a consumed approval never reopens
--   approvals_version_and_times (section 15)   no earlier version, and no extension
--   check_verdicts (section 15)                a change needs its event, and APPROVED a quorum

-- === 1. Schema versions and restores ===

CREATE TABLE approval_authority.schema_compatibility (
    migration     integer NOT NULL,
    oldest_server text    NOT NULL,
    CONSTRAINT schema_compatibility_pkey PRIMARY KEY (migration),
    CONSTRAINT schema_compatibility_oldest_server_check
        CHECK (oldest_server ~ '^[0-9]+\.[0-9]+\.[0-9]+$')
);
COMMENT ON TABLE approval_authority.schema_compatibility IS
    'The oldest server that can run on the schema after each migration';
COMMENT ON COLUMN approval_authority.schema_compatibility.migration IS 'Number of the migration';
COMMENT ON COLUMN approval_authority.schema_compatibility.oldest_server IS
    'Version; older servers refuse to start';

CREATE TABLE approval_authority.new_history (
    id         boolean NOT NULL DEFAULT true,
    begin_time timestamptz NOT NULL,
    CONSTRAINT new_history_pkey PRIMARY KEY (id),
    CONSTRAINT new_history_one_row_check CHECK (id)
);
COMMENT ON TABLE approval_authority.new_history IS
    'Has a row while the recovery from lost commits or from a restore is unfinished. '
    'Until `restore` or `migrate --new-history` finishes it, servers refuse to start and to allow '
    'anything';
COMMENT ON COLUMN approval_authority.new_history.begin_time IS
    'When the loss was found, or the command began';

CREATE TABLE approval_authority.restores (
    restore_time     timestamptz NOT NULL,
    revisions        jsonb   NOT NULL,
    budgets_released boolean NOT NULL DEFAULT false,
    CONSTRAINT restores_pkey PRIMARY KEY (restore_time)
);
COMMENT ON TABLE approval_authority.restores IS
    'One row for each recovery from a restore or from lost commits. '
    'The last events, budget uses and runs of series before it may be missing';
COMMENT ON COLUMN approval_authority.restores.restore_time IS 'As begin_time in new_history';
COMMENT ON COLUMN approval_authority.restores.revisions IS
    'The last revision of each log in the backup, by namespace';
COMMENT ON COLUMN approval_authority.restores.budgets_released IS
    'Set by `migrate --release-budgets`. '
    'Otherwise each budget counts as used up for one window after the restore';

-- === 2. Logs and their locks ===

CREATE TABLE approval_authority.logs (
    namespace      text COLLATE "C" NOT NULL,
    epoch          uuid   NOT NULL,
    floor_revision bigint NOT NULL DEFAULT 0,
    floor_tag      bigint NOT NULL DEFAULT 0,
    floor_time     timestamptz,
    revisit_time   timestamptz,
    erasures       bigint NOT NULL DEFAULT 0,
    CONSTRAINT logs_pkey PRIMARY KEY (namespace),
    CONSTRAINT logs_namespace_check CHECK (namespace ~ '^[A-Za-z0-9_-]{1,63}$'),
    CONSTRAINT logs_floor_revision_check CHECK (floor_revision >= 0)
);
COMMENT ON TABLE approval_authority.logs IS 'One event log for each namespace';
COMMENT ON COLUMN approval_authority.logs.namespace IS
    'The namespace: a tenant with its own approvals and event log';
COMMENT ON COLUMN approval_authority.logs.epoch IS
    'Identifies the history. A restored database gets a new epoch, so that old cursors are refused';
COMMENT ON COLUMN approval_authority.logs.floor_revision IS
    'The last revision that retention has deleted; 0 while the log is complete';
COMMENT ON COLUMN approval_authority.logs.floor_tag IS
    'Tag of the event at floor_revision, to check a cursor that stands there';
COMMENT ON COLUMN approval_authority.logs.floor_time IS
    'Time of the event at floor_revision, '
    'so that an export can warn about a period that is incomplete; null while the log is complete';
COMMENT ON COLUMN approval_authority.logs.revisit_time IS
    'When retention should return for rows that it had to keep after deleting their events, such '
    'as budget uses; null: there are none';
COMMENT ON COLUMN approval_authority.logs.erasures IS
    'How often `erase` has changed events of this log. '
    'Servers drop their cached events when it changes';

CREATE TABLE approval_authority.log_locks (
    namespace text COLLATE "C" NOT NULL,
    lockable  boolean NOT NULL DEFAULT true,
    CONSTRAINT log_locks_pkey PRIMARY KEY (namespace),
    CONSTRAINT log_locks_log_fkey FOREIGN KEY (namespace)
        REFERENCES approval_authority.logs (namespace) ON DELETE CASCADE,
    CONSTRAINT log_locks_lockable_check CHECK (lockable)
);
COMMENT ON TABLE approval_authority.log_locks IS
    'A transaction locks this row to append to the log. '
    'The row never changes: dead versions would slow the lock down';
COMMENT ON COLUMN approval_authority.log_locks.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.log_locks.lockable IS
    'Always true. FOR UPDATE needs the privilege to update a column, '
    'and the service has it for this column';

-- === 3. Approvals ===

CREATE TABLE approval_authority.approvals (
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
COMMENT ON TABLE approval_authority.approvals IS
    'Each request for a human approval, in its current state';
COMMENT ON COLUMN approval_authority.approvals.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.approvals.id IS 'UUIDv7, from the time of the database';
COMMENT ON COLUMN approval_authority.approvals.workspace_id IS
    'The workspace on which the operation acts; it need not be in workspaces';
COMMENT ON COLUMN approval_authority.approvals.action IS 'The operation''s name';
COMMENT ON COLUMN approval_authority.approvals.context IS
    'The operation''s parameters in RFC 8785 form: the bytes that were hashed';
COMMENT ON COLUMN approval_authority.approvals.request_hash IS
    'SHA-256(workspace_id || 0x00 || action || 0x00 || context)';
COMMENT ON COLUMN approval_authority.approvals.denial_hash IS
    'A denial applies to all requests with this hash. '
    'It is set only for proxied requests, whose variants have different contexts; null: '
    'request_hash is used';
COMMENT ON COLUMN approval_authority.approvals.requested_by IS 'The principal that called';
COMMENT ON COLUMN approval_authority.approvals.requester_alias IS
    'The name that the issuer of the requester''s token vouches for; null: none';
COMMENT ON COLUMN approval_authority.approvals.on_behalf_of IS
    'The person for whom it asked; empty: nobody';
COMMENT ON COLUMN approval_authority.approvals.reason IS 'The requester''s reason, for approvers';
COMMENT ON COLUMN approval_authority.approvals.approvals_required IS
    'The quorum: how many people must give an approving verdict. Fixed when the request is created';
COMMENT ON COLUMN approval_authority.approvals.self_approval IS
    'Whether the person in on_behalf_of may approve';
COMMENT ON COLUMN approval_authority.approvals.approved_ttl_ms IS
    'How many milliseconds it stays usable once the quorum is reached';
COMMENT ON COLUMN approval_authority.approvals.deny_cooldown_ms IS
    'Milliseconds for which a denial refuses the same request';
COMMENT ON COLUMN approval_authority.approvals.escalate_after_ms IS
    'Milliseconds from create_time to each escalation while pending, rising';
COMMENT ON COLUMN approval_authority.approvals.policy_digest IS
    'SHA-256 (hex) of the policy at the request';
COMMENT ON COLUMN approval_authority.approvals.display_digest IS
    'Identifies the action''s display settings (title, money and diff) at the request. '
    'If the policy has changed them since, the request is shown with raw values';
COMMENT ON COLUMN approval_authority.approvals.create_time IS 'Time of the request';
COMMENT ON COLUMN approval_authority.approvals.approvers_from IS
    'Required groups. Each entry needs a different approver, so a group can occur twice';
COMMENT ON COLUMN approval_authority.approvals.tags IS
    'The tags of its workspace and the ancestors at the request; '
    'null: none, or the request did not depend on the tree';
COMMENT ON COLUMN approval_authority.approvals.condition IS
    'The condition of the policy that set the terms; null: they are those of the action';
COMMENT ON COLUMN approval_authority.approvals.series_hash IS
    'Identifies its series; null: its action has no `series_key`';
COMMENT ON COLUMN approval_authority.approvals.first_request_time IS
    'When its operation was first requested, if it continues an earlier request of its series';
COMMENT ON COLUMN approval_authority.approvals.budget_excess IS
    'Why a budget did not allow the operation; null: no budget applies';
COMMENT ON COLUMN approval_authority.approvals.stale_time IS
    'When another operation of its series ran and made it stale; null: it is not stale';
COMMENT ON COLUMN approval_authority.approvals.state IS
    'PENDING and APPROVED are open, all others final';
COMMENT ON COLUMN approval_authority.approvals.version IS 'Number of its events';
COMMENT ON COLUMN approval_authority.approvals.verdicts IS
    'The last verdict of each approver, oldest first, as in its last event';
COMMENT ON COLUMN approval_authority.approvals.additional_reasons IS
    'Up to four other reasons that the requester gave for the same request';
COMMENT ON COLUMN approval_authority.approvals.expire_time IS 'When it expires while open';
COMMENT ON COLUMN approval_authority.approvals.escalated_to IS
    'The last ancestor workspace that was asked';
COMMENT ON COLUMN approval_authority.approvals.escalate_time IS
    'While pending: time of the next escalation';
COMMENT ON COLUMN approval_authority.approvals.decide_time IS 'When it was approved or denied';
COMMENT ON COLUMN approval_authority.approvals.consume_time IS 'When it was consumed';
COMMENT ON COLUMN approval_authority.approvals.consumed_by IS 'The principal that consumed it';
COMMENT ON COLUMN approval_authority.approvals.consumed_key IS
    'The idempotency key of that call; null: none';
COMMENT ON COLUMN approval_authority.approvals.cooldown_end IS
    'After a denial: until this time, the same operation is denied for every requester. '
    'An approver can end the cooldown earlier';
COMMENT ON COLUMN approval_authority.approvals.result IS 'The operation''s result, as reported';
COMMENT ON COLUMN approval_authority.approvals.close_time IS
    'When it expired, or was withdrawn, revoked or cancelled';
COMMENT ON COLUMN approval_authority.approvals.closed_by IS
    'The principal that withdrew or revoked it, or caused its cancellation; '
    'null: the service itself';
COMMENT ON COLUMN approval_authority.approvals.closed_by_alias IS
    'The name that its issuer vouches for; null: none, or the requester withdrew it';
COMMENT ON COLUMN approval_authority.approvals.close_reason IS 'That principal''s reason';
COMMENT ON COLUMN approval_authority.approvals.cancellation IS
    'Once CANCELLED: the cause, with the id of its stop or denial';
COMMENT ON COLUMN approval_authority.approvals.erase_time IS
    'When its names, reasons and context were erased. Only the schema''s owner can do this';

-- Updates of an approval stay within its page and write no index entries (HOT), because indexes
-- hold only immutable columns. The exceptions are written once, when it is closed.
ALTER TABLE approval_authority.approvals SET (fillfactor = 70);
-- Not compressed, so that pg_column_size() tells a reader their size without reading them.
ALTER TABLE approval_authority.approvals ALTER COLUMN verdicts SET STORAGE EXTERNAL;
-- The WHERE clause excludes no row. It only restricts this index to statements that filter by
-- workspace. Without it, after a VACUUM of the empty table, the planner would use this index for a
-- lookup by id, and read a whole namespace.
CREATE INDEX approvals_workspace_idx ON approval_authority.approvals (namespace, workspace_id, id)
    WHERE workspace_id IS NOT NULL;
COMMENT ON INDEX approval_authority.approvals_workspace_idx IS 'Lists a workspace, newest first';
CREATE INDEX approvals_runs_idx
    ON approval_authority.approvals (request_hash, namespace, consume_time)
    WHERE consume_time IS NOT NULL;
COMMENT ON INDEX approval_authority.approvals_runs_idx IS 'Finds the earlier runs of an operation';
CREATE INDEX approvals_action_runs_idx
    ON approval_authority.approvals (workspace_id, action, namespace, consume_time)
    WHERE consumed_by IS NOT NULL;
COMMENT ON INDEX approval_authority.approvals_action_runs_idx IS
    'Finds the last run of an action in a workspace';
CREATE INDEX approvals_restored_idx
    ON approval_authority.approvals (request_hash, namespace, close_time)
    WHERE cancellation = '{"cause": "RESTORE"}';
COMMENT ON INDEX approval_authority.approvals_restored_idx IS
    'Finds the approvals of an operation that may have run after a backup';
-- The predicate cannot read the state, or no decision would be a HOT update. So it recognises a
-- revocation by its actor: the requester withdraws, and an expiry has no actor.
CREATE INDEX approvals_revoked_idx
    ON approval_authority.approvals (coalesce(denial_hash, request_hash), namespace, close_time)
    WHERE cancellation IS NULL AND closed_by <> requested_by;
COMMENT ON INDEX approval_authority.approvals_revoked_idx IS
    'Finds the last approval of an operation that a person revoked';
CREATE INDEX approvals_action_revoked_idx
    ON approval_authority.approvals (workspace_id, action, namespace, close_time)
    WHERE cancellation IS NULL AND closed_by <> requested_by;
COMMENT ON INDEX approval_authority.approvals_action_revoked_idx IS
    'Finds the last approval of an action in a workspace that a person revoked';
CREATE INDEX approvals_stopped_idx
    ON approval_authority.approvals (coalesce(denial_hash, request_hash), namespace, close_time)
    WHERE cancellation ->> 'cause' = 'STOP';
COMMENT ON INDEX approval_authority.approvals_stopped_idx IS
    'Finds the last approval of an operation that a stop cancelled';
-- Statistics would keep unsalted hashes after an erasure.
ALTER INDEX approval_authority.approvals_revoked_idx ALTER COLUMN 1 SET STATISTICS 0;
ALTER INDEX approval_authority.approvals_stopped_idx ALTER COLUMN 1 SET STATISTICS 0;
CREATE INDEX approvals_proxied_runs_idx
    ON approval_authority.approvals (denial_hash, namespace, consume_time)
    WHERE denial_hash IS NOT NULL AND consume_time IS NOT NULL;
COMMENT ON INDEX approval_authority.approvals_proxied_runs_idx IS
    'Finds the last run of any variant of a proxied request';
CREATE UNIQUE INDEX approvals_idempotency_key
    ON approval_authority.approvals (namespace, requested_by, consumed_key)
    WHERE consumed_key IS NOT NULL;
COMMENT ON INDEX approval_authority.approvals_idempotency_key IS
    'A principal can consume only one approval with each idempotency key. '
    'The index can use requested_by, because consumed_by always equals it';

CREATE TABLE approval_authority.open_approvals (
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
COMMENT ON TABLE approval_authority.open_approvals IS
    'The approvals that are pending, or approved and unused. Triggers on approvals add and delete '
    'them, so the service cannot hide one, or open two for the same operation, requester and '
    'on_behalf_of. The rows of namespace * are samples for the planner';
COMMENT ON COLUMN approval_authority.open_approvals.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.open_approvals.approval_id IS
    'The approval. Its state is in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.workspace_id IS 'As in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.action IS 'As in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.request_hash IS 'As in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.denial_hash IS 'As in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.series_hash IS 'As in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.requested_by IS 'As in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.on_behalf_of IS 'As in approvals';
COMMENT ON COLUMN approval_authority.open_approvals.wake_time IS
    'When the deadlines job looks at it. '
    'A hint: never later than the time at which it expires or escalates, but it can be earlier';
CREATE INDEX open_approvals_denial_hash_idx
    ON approval_authority.open_approvals (namespace, denial_hash)
    WHERE denial_hash IS NOT NULL;
COMMENT ON INDEX approval_authority.open_approvals_denial_hash_idx IS
    'Finds the open approvals that a denial closes. Approvals without a denial_hash are found by '
    'their request_hash';
CREATE INDEX open_approvals_series_idx ON approval_authority.open_approvals (namespace, series_hash)
    WHERE series_hash IS NOT NULL;
COMMENT ON INDEX approval_authority.open_approvals_series_idx IS
    'Finds the approvals that a run makes stale';
CREATE INDEX open_approvals_namespace_wake_time_idx
    ON approval_authority.open_approvals (namespace, wake_time);
COMMENT ON INDEX approval_authority.open_approvals_namespace_wake_time_idx IS
    'Finds the due approvals of one namespace';
CREATE INDEX open_approvals_wake_time_idx ON approval_authority.open_approvals (wake_time)
    WHERE namespace <> '*';
COMMENT ON INDEX approval_authority.open_approvals_wake_time_idx IS
    'Finds the due approvals of all namespaces';

-- === 4. Denials, budget blocks and series ===

CREATE TABLE approval_authority.denials (
    namespace    text COLLATE "C" NOT NULL,
    denial_hash  bytea       NOT NULL,
    approval_id  uuid        NOT NULL,
    workspace_id text COLLATE "C" NOT NULL,
    action       text COLLATE "C" NOT NULL,
    deny_time    timestamptz NOT NULL,
    cooldown_end timestamptz NOT NULL,
    kind         text COLLATE "C" NOT NULL DEFAULT 'DENIED',
    CONSTRAINT denials_pkey PRIMARY KEY (namespace, approval_id),
    CONSTRAINT denials_kind_check CHECK (kind IN ('DENIED', 'LIFTED', 'CHANGE_REQUESTED'))
);
COMMENT ON TABLE approval_authority.denials IS
    'One row for each denied approval. A trigger on approvals writes them, so the service can '
    'neither forget nor remove one. The rows of namespace * are samples for the planner';
COMMENT ON COLUMN approval_authority.denials.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.denials.denial_hash IS
    'The approval''s denial_hash, or else its request_hash';
COMMENT ON COLUMN approval_authority.denials.approval_id IS 'The approval that was denied';
COMMENT ON COLUMN approval_authority.denials.workspace_id IS 'As in approvals';
COMMENT ON COLUMN approval_authority.denials.action IS 'As in approvals';
COMMENT ON COLUMN approval_authority.denials.deny_time IS 'When it was denied';
COMMENT ON COLUMN approval_authority.denials.cooldown_end IS
    'Until then, requests with this hash are refused to everybody';
COMMENT ON COLUMN approval_authority.denials.kind IS
    'Whether it stands, was lifted, or only asked for a change. The gate does not read this';
CREATE INDEX denials_denial_hash_idx
    ON approval_authority.denials (namespace, denial_hash, cooldown_end);
COMMENT ON INDEX approval_authority.denials_denial_hash_idx IS 'Finds the denial of a request';
CREATE INDEX denials_operation_idx
    ON approval_authority.denials (kind, denial_hash, namespace, deny_time);
COMMENT ON INDEX approval_authority.denials_operation_idx IS
    'Finds an operation''s last denial of each kind';
CREATE INDEX denials_action_idx
    ON approval_authority.denials (namespace, workspace_id, action, kind, deny_time);
COMMENT ON INDEX approval_authority.denials_action_idx IS 'Finds an action''s recent denials';

CREATE TABLE approval_authority.lifted_denials (
    namespace   text COLLATE "C" NOT NULL,
    denial_hash bytea       NOT NULL,
    approval_id uuid        NOT NULL,
    lifted_by   text        NOT NULL,
    alias       text,
    end_time    timestamptz NOT NULL,
    -- If the clock steps back, a denial can be lifted again. Each lift has an earlier end_time.
    CONSTRAINT lifted_denials_pkey PRIMARY KEY (namespace, denial_hash, approval_id, end_time)
);
COMMENT ON TABLE approval_authority.lifted_denials IS
    'The denials that were lifted by another principal than the one that denied';
COMMENT ON COLUMN approval_authority.lifted_denials.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.lifted_denials.denial_hash IS 'As in denials';
COMMENT ON COLUMN approval_authority.lifted_denials.approval_id IS 'The approval that was denied';
COMMENT ON COLUMN approval_authority.lifted_denials.lifted_by IS 'The principal that lifted it';
COMMENT ON COLUMN approval_authority.lifted_denials.alias IS
    'The name that its issuer vouched for; null: none';
COMMENT ON COLUMN approval_authority.lifted_denials.end_time IS
    'When the cooldown would have ended. Until then, that person cannot self-approve the operation';

CREATE TABLE approval_authority.budget_blocks (
    namespace   text COLLATE "C" NOT NULL,
    denial_hash bytea       NOT NULL,
    start_time  timestamptz NOT NULL,
    CONSTRAINT budget_blocks_pkey PRIMARY KEY (namespace, denial_hash)
);
COMMENT ON TABLE approval_authority.budget_blocks IS
    'Operations that no budget allows for a while, so that a person must decide. '
    'They were denied, revoked, or cancelled by a stop or a stricter policy. '
    'Consuming an approval for the operation ends the block';
COMMENT ON COLUMN approval_authority.budget_blocks.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.budget_blocks.denial_hash IS 'As in denials';
COMMENT ON COLUMN approval_authority.budget_blocks.start_time IS
    'The time from which the block''s duration counts: the end of the cooldown, or the time of '
    'the revocation or cancellation. The block already applies before this time. '
    'It ends one budget window or 24 hours later, whichever is longer';

CREATE TABLE approval_authority.series (
    namespace   text COLLATE "C" NOT NULL,
    series_hash bytea NOT NULL,
    last_run    jsonb NOT NULL,
    run_time    timestamptz NOT NULL,
    CONSTRAINT series_pkey PRIMARY KEY (namespace, series_hash)
);
COMMENT ON TABLE approval_authority.series IS
    'The series in which an operation has run. '
    'Retention keeps them, but removes the title with its event';
COMMENT ON COLUMN approval_authority.series.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.series.series_hash IS 'As in approvals';
COMMENT ON COLUMN approval_authority.series.last_run IS
    'The time, hash, title and result of the last operation that ran';
COMMENT ON COLUMN approval_authority.series.run_time IS 'The time in last_run';
CREATE INDEX series_titles_idx ON approval_authority.series (namespace, run_time)
    WHERE last_run ->> 'title' IS NOT NULL;
COMMENT ON INDEX approval_authority.series_titles_idx IS 'Finds the titles that retention removes';

CREATE TABLE approval_authority.first_requests (
    namespace     text COLLATE "C" NOT NULL,
    series_hash   bytea       NOT NULL,
    denial_hash   bytea       NOT NULL,
    request_time  timestamptz NOT NULL,
    request_hash  bytea       NOT NULL,
    preceding_run timestamptz,
    update_time   timestamptz NOT NULL,
    CONSTRAINT first_requests_pkey PRIMARY KEY (namespace, series_hash, denial_hash)
);
COMMENT ON TABLE approval_authority.first_requests IS
    'The operations of a series that were requested and have not run since. '
    'A new request inherits its staleness from here. '
    'The rows of namespace * are samples for the planner';
COMMENT ON COLUMN approval_authority.first_requests.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.first_requests.series_hash IS 'As in approvals';
COMMENT ON COLUMN approval_authority.first_requests.denial_hash IS 'As in denials';
COMMENT ON COLUMN approval_authority.first_requests.request_time IS
    'When the operation was first requested';
COMMENT ON COLUMN approval_authority.first_requests.request_hash IS
    'The request_hash of the first request';
COMMENT ON COLUMN approval_authority.first_requests.preceding_run IS
    'Runs of the series after this time make the operation stale; null: any run does';
COMMENT ON COLUMN approval_authority.first_requests.update_time IS
    'When a request for it was last made or closed';

-- === 5. Events and budget uses ===

CREATE TABLE approval_authority.events (
    namespace    text COLLATE "C" NOT NULL,
    revision     bigint      NOT NULL,
    type         text        NOT NULL,
    workspace_id text        NOT NULL,
    parent_id    text,
    moved_from   text,
    move_paths   jsonb,
    tags         jsonb,
    stop_id      uuid,
    stop_aliases jsonb,
    is_merged_stop boolean   NOT NULL DEFAULT false,
    requester    text,
    budget_use   jsonb,
    approval_id  uuid,
    version      integer,
    state        text,
    verdicts     jsonb,
    expire_time  timestamptz,
    decide_time  timestamptz,
    consume_time timestamptz,
    consumed_by  text,
    cooldown_end timestamptz,
    result       text,
    stale_time   timestamptz,
    cancellation jsonb,
    actor        text,
    actor_alias  text,
    note         text,
    passkeys     jsonb,
    event_time   timestamptz NOT NULL,
    batch_id     uuid        NOT NULL,
    salt         bytea,
    private_hash bytea,
    leaf_hash    bytea,
    CONSTRAINT events_pkey PRIMARY KEY (namespace, revision),
    CONSTRAINT events_approval_version_key UNIQUE (namespace, approval_id, version),
    CONSTRAINT events_revision_check CHECK (revision >= 1),
    CONSTRAINT events_type_check CHECK (type IN (
        'REQUESTED', 'ESCALATED', 'REVIEWED', 'APPROVED', 'DENIED', 'CONSUMED',
        'EXPIRED', 'WITHDRAWN', 'REVOKED', 'CANCELLED',
        'RESULT_REPORTED', 'REASON_ADDED', 'DENIAL_LIFTED', 'MARKED_STALE', 'VERDICT_VOIDED',
        'WORKSPACE_CREATED', 'WORKSPACE_MOVED', 'WORKSPACE_TAGS_CHANGED', 'WORKSPACE_DELETED',
        'STOPPED', 'RESUMED', 'BUDGET_USED')),
    CONSTRAINT events_approval_columns_check CHECK (
        num_nonnulls(approval_id, version, state, verdicts, expire_time) = CASE
            WHEN type IN ('WORKSPACE_CREATED', 'WORKSPACE_MOVED', 'WORKSPACE_TAGS_CHANGED',
                'WORKSPACE_DELETED', 'STOPPED', 'RESUMED', 'BUDGET_USED') THEN 0
            ELSE 5
        END)
);
-- As in approvals.
ALTER TABLE approval_authority.events ALTER COLUMN verdicts SET STORAGE EXTERNAL;
COMMENT ON TABLE approval_authority.events IS
    'The event logs, in commit order. '
    'Each event holds the changeable part of its approval after the change';
COMMENT ON COLUMN approval_authority.events.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.events.revision IS
    'Position in the log: counts up by 1, in commit order';
COMMENT ON COLUMN approval_authority.events.type IS 'The kind of change';
COMMENT ON COLUMN approval_authority.events.workspace_id IS
    'The approval''s workspace, or the ancestor to which it was escalated; '
    'or the workspace that has changed';
COMMENT ON COLUMN approval_authority.events.parent_id IS
    'The workspace''s parent after a change of the tree; null: it is a root, or was deleted';
COMMENT ON COLUMN approval_authority.events.moved_from IS
    'The parent that it had before; null: none';
COMMENT ON COLUMN approval_authority.events.stop_id IS 'The stop that begins or ends';
COMMENT ON COLUMN approval_authority.events.cancellation IS 'For CANCELLED: as in approvals';
COMMENT ON COLUMN approval_authority.events.move_paths IS
    'For a change of the tree other than a deletion: '
    'the paths before and after, which decide who gets the event. No proof covers them';
COMMENT ON COLUMN approval_authority.events.tags IS
    'The workspace''s own tags after a change of the tree; null: none';
COMMENT ON COLUMN approval_authority.events.stop_aliases IS
    'For STOPPED: the stop''s aliases, so that an audit can check them; null: none';
COMMENT ON COLUMN approval_authority.events.is_merged_stop IS
    'For STOPPED: as stops.is_merged, so that an audit can check it';
COMMENT ON COLUMN approval_authority.events.requester IS
    'For STOPPED and RESUMED: whom the stop applies to, as in stops. '
    'For BUDGET_USED: the call''s on_behalf_of';
COMMENT ON COLUMN approval_authority.events.budget_use IS
    'For BUDGET_USED: the use''s id, the budget, the amount and the operation with its context. '
    'The reason is in note';
COMMENT ON COLUMN approval_authority.events.stale_time IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.approval_id IS
    'The approval; null in events about workspaces, stops and budgets';
COMMENT ON COLUMN approval_authority.events.version IS 'The approval''s version after the change';
COMMENT ON COLUMN approval_authority.events.state IS 'The approval''s state after the change';
COMMENT ON COLUMN approval_authority.events.verdicts IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.expire_time IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.decide_time IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.consume_time IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.consumed_by IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.cooldown_end IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.result IS 'As in approvals, after the change';
COMMENT ON COLUMN approval_authority.events.actor IS
    'The principal that caused it; null: the service itself';
COMMENT ON COLUMN approval_authority.events.actor_alias IS
    'For stops and approvals: the name that the actor''s issuer vouches for; '
    'null: none, or a verdict or the request holds it';
COMMENT ON COLUMN approval_authority.events.note IS
    'The actor''s reason, where no verdict holds it';
COMMENT ON COLUMN approval_authority.events.passkeys IS
    'Ids of the passkeys with which a denial was lifted or a stop resumed, '
    'or whose removal caused the event; null: none';
COMMENT ON COLUMN approval_authority.events.event_time IS 'When, by the database''s clock';
COMMENT ON COLUMN approval_authority.events.batch_id IS
    'The transaction that wrote it. '
    'A server that lost the answer to COMMIT looks for it; cursors are checked by it';
COMMENT ON COLUMN approval_authority.events.salt IS
    'Random bytes in the private part of its leaf (crates/evidence/src/leaf.rs); '
    'null: written without [evidence], or erased';
COMMENT ON COLUMN approval_authority.events.private_hash IS
    'Hash of the private part, once that was erased';
COMMENT ON COLUMN approval_authority.events.leaf_hash IS
    'Hash of its leaf in the log''s tree; null: written without [evidence]';
CREATE INDEX events_consume_time_idx
    ON approval_authority.events (namespace, consume_time, approval_id) WHERE type = 'CONSUMED';
COMMENT ON INDEX approval_authority.events_consume_time_idx IS
    'Finds the approvals that ran in a period but were requested before it';
CREATE INDEX events_stop_idx ON approval_authority.events (stop_id, namespace, revision)
    WHERE stop_id IS NOT NULL;
COMMENT ON INDEX approval_authority.events_stop_idx IS 'Finds the events of a stop';

CREATE TABLE approval_authority.budget_uses (
    namespace    text COLLATE "C" NOT NULL,
    revision     bigint      NOT NULL,
    id           uuid        NOT NULL,
    workspace_id text COLLATE "C" NOT NULL,
    principal    text COLLATE "C" NOT NULL,
    budget       text COLLATE "C" NOT NULL,
    amount       numeric     NOT NULL,
    use_time     timestamptz NOT NULL,
    end_time     timestamptz NOT NULL,
    key          text COLLATE "C",
    request_hash bytea       NOT NULL,
    on_behalf_of text,
    total_amount numeric     NOT NULL,
    total_calls  bigint      NOT NULL,
    CONSTRAINT budget_uses_pkey PRIMARY KEY (namespace, revision),
    CONSTRAINT budget_uses_amount_nonnegative_check CHECK (amount >= 0),
    CONSTRAINT budget_uses_amount_finite_check CHECK (amount - amount = 0)
);
COMMENT ON TABLE approval_authority.budget_uses IS
    'The operations that budgets have allowed. '
    'A trigger on events writes them, so the service can neither forget nor remove one. '
    'The rows of namespace * are samples for the planner';
COMMENT ON COLUMN approval_authority.budget_uses.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.budget_uses.revision IS
    'Its event, which has the context and the reason';
COMMENT ON COLUMN approval_authority.budget_uses.id IS 'UUIDv7, as in approvals';
COMMENT ON COLUMN approval_authority.budget_uses.workspace_id IS 'As in approvals';
COMMENT ON COLUMN approval_authority.budget_uses.principal IS 'Whose budget it is';
COMMENT ON COLUMN approval_authority.budget_uses.budget IS 'The name in the policy';
COMMENT ON COLUMN approval_authority.budget_uses.amount IS
    'Its share of the sum; 0 if only calls count';
COMMENT ON COLUMN approval_authority.budget_uses.use_time IS 'When it was allowed';
COMMENT ON COLUMN approval_authority.budget_uses.end_time IS
    'The end of its window. Retention keeps it until then, also without its event';
COMMENT ON COLUMN approval_authority.budget_uses.key IS
    'The idempotency key of the call; null: none';
COMMENT ON COLUMN approval_authority.budget_uses.request_hash IS
    'As in approvals; zeros once the use is erased';
COMMENT ON COLUMN approval_authority.budget_uses.on_behalf_of IS
    'The person for whom the principal asked; null: nobody';
COMMENT ON COLUMN approval_authority.budget_uses.total_amount IS
    'The running total of the principal''s budget, in the order of use_time and revision. '
    'Only the difference between two rows has a meaning';
COMMENT ON COLUMN approval_authority.budget_uses.total_calls IS 'The same for the number of uses';
CREATE INDEX budget_uses_window_idx
    ON approval_authority.budget_uses (namespace, budget, principal, use_time, revision);
COMMENT ON INDEX approval_authority.budget_uses_window_idx IS
    'Finds the first and the last use in a window';
CREATE UNIQUE INDEX budget_uses_idempotency_key
    ON approval_authority.budget_uses (namespace, principal, key) WHERE key IS NOT NULL;
COMMENT ON INDEX approval_authority.budget_uses_idempotency_key IS
    'An idempotency key of a principal counts once';
CREATE UNIQUE INDEX budget_uses_id_key ON approval_authority.budget_uses (namespace, id);
COMMENT ON INDEX approval_authority.budget_uses_id_key IS
    'Finds a use, and lists uses newest first';
CREATE INDEX budget_uses_runs_idx
    ON approval_authority.budget_uses (request_hash, namespace, use_time);
COMMENT ON INDEX approval_authority.budget_uses_runs_idx IS
    'Finds the earlier runs of an operation';
CREATE INDEX budget_uses_workspace_idx
    ON approval_authority.budget_uses (namespace, workspace_id, id);
COMMENT ON INDEX approval_authority.budget_uses_workspace_idx IS 'Lists a workspace, newest first';

-- === 6. Workspaces ===

CREATE TABLE approval_authority.workspaces (
    namespace     text COLLATE "C" NOT NULL,
    id            text COLLATE "C" NOT NULL,
    parent_id     text COLLATE "C",
    display_name  text    NOT NULL,
    tags          jsonb   NOT NULL DEFAULT '[]',
    is_deleted    boolean NOT NULL DEFAULT false,
    replay_cutoff timestamptz,
    revision      bigint  NOT NULL DEFAULT 0,
    CONSTRAINT workspaces_pkey PRIMARY KEY (namespace, id),
    CONSTRAINT workspaces_parent_fkey FOREIGN KEY (namespace, parent_id)
        REFERENCES approval_authority.workspaces (namespace, id),
    CONSTRAINT workspaces_id_length_check CHECK (octet_length(id) BETWEEN 1 AND 512),
    CONSTRAINT workspaces_parent_id_check CHECK (parent_id <> id),
    CONSTRAINT workspaces_display_name_length_check CHECK (char_length(display_name) <= 200)
);
COMMENT ON TABLE approval_authority.workspaces IS
    'The trees of workspaces, along which approvals escalate. '
    'The rows of namespace * are samples for the planner';
COMMENT ON COLUMN approval_authority.workspaces.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.workspaces.id IS 'The workspace';
COMMENT ON COLUMN approval_authority.workspaces.parent_id IS
    'Its parent in the same namespace; null for a root';
COMMENT ON COLUMN approval_authority.workspaces.display_name IS 'Its name for people';
COMMENT ON COLUMN approval_authority.workspaces.tags IS
    'Its own tags, sorted. Conditions also read those of its ancestors';
COMMENT ON COLUMN approval_authority.workspaces.is_deleted IS
    'A tombstone keeps its place for roles and events, but takes no requests or children';
COMMENT ON COLUMN approval_authority.workspaces.replay_cutoff IS
    'A call that was allowed at or before this time is not allowed again when it is retried. '
    'Set when a deleted workspace is created again, or to the start of a resumed stop when the '
    'workspace moves out of that stop''s subtree';
COMMENT ON COLUMN approval_authority.workspaces.revision IS 'Its last event; 0: none';

CREATE INDEX workspaces_parent_idx
    ON approval_authority.workspaces (namespace, parent_id, is_deleted);
COMMENT ON INDEX approval_authority.workspaces_parent_idx IS
    'Finds the children of a workspace, with or without tombstones';
CREATE INDEX workspaces_live_idx ON approval_authority.workspaces (namespace, id)
    WHERE NOT is_deleted;
COMMENT ON INDEX approval_authority.workspaces_live_idx IS
    'Lists a namespace without reading its tombstones';
CREATE INDEX workspaces_restricted_idx ON approval_authority.workspaces (namespace, id)
    WHERE is_deleted OR replay_cutoff IS NOT NULL;
COMMENT ON INDEX approval_authority.workspaces_restricted_idx IS
    'Finds the few workspaces that refuse requests or replays, for every call to the gate';
CREATE INDEX workspaces_tombstones_idx ON approval_authority.workspaces (namespace, revision)
    WHERE is_deleted;
COMMENT ON INDEX approval_authority.workspaces_tombstones_idx IS
    'Finds the tombstones that retention may remove';

-- === 7. Passkeys and sessions ===

CREATE TABLE approval_authority.passkeys (
    id              uuid        NOT NULL,
    principal       text        NOT NULL,
    user_handle     uuid        NOT NULL,
    invitation_hash bytea       NOT NULL,
    invite_time     timestamptz NOT NULL,
    expire_time     timestamptz NOT NULL,
    credential_id   bytea,
    credential      jsonb,
    name            text        NOT NULL DEFAULT '',
    register_time   timestamptz,
    sign_count      bigint      NOT NULL DEFAULT 0,
    use_time        timestamptz,
    remove_time     timestamptz,
    CONSTRAINT passkeys_pkey PRIMARY KEY (id),
    CONSTRAINT passkeys_credential_id_key UNIQUE (credential_id),
    CONSTRAINT passkeys_invitation_hash_check CHECK (octet_length(invitation_hash) = 32),
    CONSTRAINT passkeys_name_length_check CHECK (char_length(name) <= 40),
    CONSTRAINT passkeys_registration_check
        CHECK (num_nulls(credential_id, credential, register_time) IN (0, 3))
);
COMMENT ON TABLE approval_authority.passkeys IS
    'Invitations, and the passkeys that were registered with them. '
    'Only the schema''s owner adds or removes one';
COMMENT ON COLUMN approval_authority.passkeys.id IS
    'Names the invitation in its link, and later the passkey. Not a secret';
COMMENT ON COLUMN approval_authority.passkeys.principal IS 'The principal that signs in with it';
COMMENT ON COLUMN approval_authority.passkeys.user_handle IS
    'WebAuthn''s id of the person, shared by all their passkeys';
COMMENT ON COLUMN approval_authority.passkeys.invitation_hash IS
    'SHA-256 of the secret in the invitation''s link';
COMMENT ON COLUMN approval_authority.passkeys.invite_time IS 'When the invitation was created';
COMMENT ON COLUMN approval_authority.passkeys.expire_time IS
    'When the invitation expires. A passkey does not expire';
COMMENT ON COLUMN approval_authority.passkeys.credential_id IS
    'WebAuthn''s id of the passkey; null: the invitation is unused';
COMMENT ON COLUMN approval_authority.passkeys.credential IS
    'The public key and its flags, as webauthn-rs serialises them';
COMMENT ON COLUMN approval_authority.passkeys.name IS
    'Chosen at the registration, so that people can tell their passkeys apart';
COMMENT ON COLUMN approval_authority.passkeys.register_time IS 'When the invitation was used';
COMMENT ON COLUMN approval_authority.passkeys.sign_count IS
    'The last signature counter. Synced passkeys always send 0';
COMMENT ON COLUMN approval_authority.passkeys.use_time IS 'The last accepted signature; null: none';
COMMENT ON COLUMN approval_authority.passkeys.remove_time IS
    'When the passkey or invitation was removed; null: it was not';

CREATE TABLE approval_authority.passkey_announcements (
    passkey  uuid NOT NULL,
    endpoint text COLLATE "C" NOT NULL,
    CONSTRAINT passkey_announcements_pkey PRIMARY KEY (passkey, endpoint),
    CONSTRAINT passkey_announcements_passkey_fkey FOREIGN KEY (passkey)
        REFERENCES approval_authority.passkeys (id)
);
COMMENT ON TABLE approval_authority.passkey_announcements IS
    'Which endpoints were notified of which new passkeys';
COMMENT ON COLUMN approval_authority.passkey_announcements.passkey IS 'The new passkey';
COMMENT ON COLUMN approval_authority.passkey_announcements.endpoint IS 'As in the configuration';

CREATE TABLE approval_authority.challenge_key (
    secret bytea NOT NULL,
    CONSTRAINT challenge_key_pkey PRIMARY KEY (secret)
);
COMMENT ON TABLE approval_authority.challenge_key IS
    'One row. Servers sign passkey challenges with it instead of storing them, '
    'so a visitor causes no write';
COMMENT ON COLUMN approval_authority.challenge_key.secret IS
    'An HMAC key. It makes challenges, but cannot answer them';
INSERT INTO approval_authority.challenge_key (secret)
VALUES (uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()));

CREATE TABLE approval_authority.used_challenges (
    hash        bytea       NOT NULL,
    expire_time timestamptz NOT NULL,
    CONSTRAINT used_challenges_pkey PRIMARY KEY (hash)
);
COMMENT ON TABLE approval_authority.used_challenges IS
    'Challenges that a passkey has answered, so that no answer is accepted twice';
COMMENT ON COLUMN approval_authority.used_challenges.hash IS 'SHA-256 of the challenge';
COMMENT ON COLUMN approval_authority.used_challenges.expire_time IS
    'When the challenge expires. The row is deleted some time later';

CREATE TABLE approval_authority.sessions (
    key_hash    bytea       NOT NULL,
    principal   text        NOT NULL,
    groups      jsonb       NOT NULL,
    alias       text,
    may_approve boolean     NOT NULL,
    login_time  timestamptz,
    login_for   text,
    passkey     uuid,
    create_time timestamptz NOT NULL,
    use_time    timestamptz NOT NULL,
    CONSTRAINT sessions_pkey PRIMARY KEY (key_hash),
    CONSTRAINT sessions_key_hash_check CHECK (octet_length(key_hash) = 32),
    CONSTRAINT sessions_passkey_check
        CHECK ((passkey IS NOT NULL) = starts_with(principal, 'passkeys:')),
    -- Otherwise a forged session could stand in for the passkey prompt of confirm = "login".
    CONSTRAINT sessions_passkey_login_time_check CHECK (passkey IS NULL OR login_time IS NULL)
);
COMMENT ON TABLE approval_authority.sessions IS 'People who are signed in to the inbox page';
COMMENT ON COLUMN approval_authority.sessions.key_hash IS
    'SHA-256 of the key in the browser''s cookie';
COMMENT ON COLUMN approval_authority.sessions.principal IS 'Who is signed in';
COMMENT ON COLUMN approval_authority.sessions.groups IS 'The principal''s groups at the login';
COMMENT ON COLUMN approval_authority.sessions.alias IS
    'The name that the issuer vouches for; null: none';
COMMENT ON COLUMN approval_authority.sessions.may_approve IS
    'False if the issuer has an alias_claim and the login lacked it';
COMMENT ON COLUMN approval_authority.sessions.login_time IS
    'When the person logged in; null: unknown';
COMMENT ON COLUMN approval_authority.sessions.login_for IS
    'The page for whose decision the person logged in again; null: none';
COMMENT ON COLUMN approval_authority.sessions.passkey IS
    'The passkey of the login. The session ends when it is removed; null: another login';
COMMENT ON COLUMN approval_authority.sessions.create_time IS 'When the session began';
COMMENT ON COLUMN approval_authority.sessions.use_time IS 'The last request, to the minute';

-- === 8. Notification endpoints ===

CREATE TABLE approval_authority.endpoints (
    name        text COLLATE "C" NOT NULL,
    holder      uuid        NOT NULL,
    lease_end   timestamptz NOT NULL,
    create_time timestamptz NOT NULL,
    CONSTRAINT endpoints_pkey PRIMARY KEY (name)
);
COMMENT ON TABLE approval_authority.endpoints IS
    'The receivers of notifications. One server at a time delivers to each';
COMMENT ON COLUMN approval_authority.endpoints.name IS 'As in the configuration';
COMMENT ON COLUMN approval_authority.endpoints.create_time IS
    'Its first lease. Older passkeys are not announced to it';
COMMENT ON COLUMN approval_authority.endpoints.holder IS 'The lease of the server that delivers';
COMMENT ON COLUMN approval_authority.endpoints.lease_end IS
    'When another server may take over. The holder moves it while it works';

CREATE TABLE approval_authority.endpoint_cursors (
    endpoint   text COLLATE "C" NOT NULL,
    namespace  text COLLATE "C" NOT NULL,
    revision   bigint NOT NULL,
    tag        bigint NOT NULL,
    failures   integer NOT NULL DEFAULT 0,
    retry_time timestamptz,
    event_time timestamptz,
    CONSTRAINT endpoint_cursors_retry_check
        CHECK (failures >= 0 AND (failures > 0) = (retry_time IS NOT NULL)),
    CONSTRAINT endpoint_cursors_pkey PRIMARY KEY (endpoint, namespace),
    CONSTRAINT endpoint_cursors_endpoint_fkey FOREIGN KEY (endpoint)
        REFERENCES approval_authority.endpoints (name) ON DELETE CASCADE
);
COMMENT ON TABLE approval_authority.endpoint_cursors IS 'The position of each endpoint in each log';
COMMENT ON COLUMN approval_authority.endpoint_cursors.endpoint IS 'The endpoint';
COMMENT ON COLUMN approval_authority.endpoint_cursors.namespace IS
    'The log. A row with * means that the endpoint follows all namespaces. '
    'For such an endpoint, a log without a row is newer than the * row, and is read from its '
    'beginning';
COMMENT ON COLUMN approval_authority.endpoint_cursors.revision IS
    'The last revision delivered to the endpoint';
COMMENT ON COLUMN approval_authority.endpoint_cursors.tag IS
    'Tag of that event; 0 before the first';
COMMENT ON COLUMN approval_authority.endpoint_cursors.failures IS
    'How often a webhook has failed to accept the next event';
COMMENT ON COLUMN approval_authority.endpoint_cursors.retry_time IS 'When that event is sent again';
COMMENT ON COLUMN approval_authority.endpoint_cursors.event_time IS
    'The time of that event, for the alert about late notifications';
CREATE INDEX endpoint_cursors_retry_time_idx
    ON approval_authority.endpoint_cursors (endpoint, retry_time) WHERE retry_time IS NOT NULL;
COMMENT ON INDEX approval_authority.endpoint_cursors_retry_time_idx IS
    'Finds the retries that are due';

-- === 9. Merkle trees ===

CREATE TABLE approval_authority.trees (
    namespace   text COLLATE "C" NOT NULL,
    epoch       uuid   NOT NULL,
    size        bigint NOT NULL,
    root        bytea  NOT NULL,
    signed_size bigint NOT NULL DEFAULT 0,
    checkpoint  text,
    CONSTRAINT trees_pkey PRIMARY KEY (namespace, epoch),
    CONSTRAINT trees_log_fkey FOREIGN KEY (namespace)
        REFERENCES approval_authority.logs (namespace),
    CONSTRAINT trees_root_check CHECK (octet_length(root) = 32),
    CONSTRAINT trees_signed_size_check CHECK (signed_size <= size)
);
COMMENT ON TABLE approval_authority.trees IS
    'The Merkle tree over each history of a log. '
    'The leaf of revision 1 is the first; an event without a leaf counts as an empty one';
COMMENT ON COLUMN approval_authority.trees.namespace IS 'The log';
COMMENT ON COLUMN approval_authority.trees.epoch IS 'The log''s history';
COMMENT ON COLUMN approval_authority.trees.size IS 'The last revision in the tree';
COMMENT ON COLUMN approval_authority.trees.root IS
    'The root of the tree of this size. It is stored before it is signed';
COMMENT ON COLUMN approval_authority.trees.signed_size IS
    'The size in checkpoint; 0: nothing is signed yet';
COMMENT ON COLUMN approval_authority.trees.checkpoint IS
    'The last checkpoint, as in C2SP tlog-checkpoint';

CREATE TABLE approval_authority.tree_tiles (
    namespace text COLLATE "C" NOT NULL,
    epoch     uuid    NOT NULL,
    level     integer NOT NULL,
    position  bigint  NOT NULL,
    hashes    bytea   NOT NULL,
    CONSTRAINT tree_tiles_pkey PRIMARY KEY (namespace, epoch, level, position),
    CONSTRAINT tree_tiles_tree_fkey FOREIGN KEY (namespace, epoch)
        REFERENCES approval_authority.trees (namespace, epoch),
    CONSTRAINT tree_tiles_hashes_check CHECK (octet_length(hashes) % 32 = 0)
);
COMMENT ON TABLE approval_authority.tree_tiles IS
    'The hashes of each tree, in tiles. They stay when retention deletes the events';
COMMENT ON COLUMN approval_authority.tree_tiles.namespace IS 'The log';
COMMENT ON COLUMN approval_authority.tree_tiles.epoch IS 'The log''s history';
COMMENT ON COLUMN approval_authority.tree_tiles.level IS
    '0: hashes of leaves. Above: roots of the full tiles below';
COMMENT ON COLUMN approval_authority.tree_tiles.position IS 'Its place in the level, from 0';
COMMENT ON COLUMN approval_authority.tree_tiles.hashes IS 'Up to 16 hashes';

-- === 10. Aliases and proxy traffic counts ===

CREATE TABLE approval_authority.used_aliases (
    name      text COLLATE "C" NOT NULL,
    principal text COLLATE "C" NOT NULL,
    CONSTRAINT used_aliases_pkey PRIMARY KEY (name, principal)
);
COMMENT ON TABLE approval_authority.used_aliases IS
    'The names that issuers have vouched for. '
    'They let a stop of a person''s name apply to their principal, even if a later token omits '
    'the name';
COMMENT ON COLUMN approval_authority.used_aliases.name IS
    'The name in lower case; or its part up to the @, for any domain';
COMMENT ON COLUMN approval_authority.used_aliases.principal IS 'The principal that has used it';

CREATE TABLE approval_authority.request_groups (
    namespace     text COLLATE "C" NOT NULL,
    backend       text COLLATE "C" NOT NULL,
    key           bytea       NOT NULL,
    outcome       text        NOT NULL,
    rule          text,
    method        text        NOT NULL,
    route         text        NOT NULL,
    action        text        NOT NULL,
    target        text        NOT NULL,
    names         jsonb       NOT NULL,
    request_count bigint      NOT NULL
        CONSTRAINT request_groups_request_count_check CHECK (request_count > 0),
    first_time    timestamptz NOT NULL,
    last_time     timestamptz NOT NULL,
    CONSTRAINT request_groups_pkey PRIMARY KEY (namespace, backend, key)
);
-- For retention.
CREATE INDEX request_groups_last_time_idx ON approval_authority.request_groups (last_time);
COMMENT ON TABLE approval_authority.request_groups IS
    'Counts of the requests that proxies asked about, at most 1,000 groups for a backend. '
    'No decision depends on them';
COMMENT ON COLUMN approval_authority.request_groups.namespace IS 'The namespace of the backend';
COMMENT ON COLUMN approval_authority.request_groups.backend IS 'The name of the backend';
COMMENT ON COLUMN approval_authority.request_groups.key IS
    'SHA-256 of the next six columns, which can be too long for an index';
COMMENT ON COLUMN approval_authority.request_groups.outcome IS
    'Such as allowed, held or would_refuse';
COMMENT ON COLUMN approval_authority.request_groups.rule IS
    'The rule that refuses the requests, if one does';
COMMENT ON COLUMN approval_authority.request_groups.method IS
    'The HTTP method, or tools/call; empty if the group sums up others';
COMMENT ON COLUMN approval_authority.request_groups.route IS
    'The route or tool that matched; empty if none did';
COMMENT ON COLUMN approval_authority.request_groups.action IS
    'Its action; empty unless it is gated';
COMMENT ON COLUMN approval_authority.request_groups.target IS
    'The template of the path, or the name of the tool; often empty';
COMMENT ON COLUMN approval_authority.request_groups.names IS
    'Two lists: the names of the headers and of the query fields of a recent request';
COMMENT ON COLUMN approval_authority.request_groups.request_count IS
    'The requests from first_time to last_time, on all servers';
COMMENT ON COLUMN approval_authority.request_groups.first_time IS
    'The first request, by the clock of its server';
COMMENT ON COLUMN approval_authority.request_groups.last_time IS
    'The last request, by the clock of its server';

-- === 11. Stops ===

CREATE TABLE approval_authority.stops (
    namespace    text COLLATE "C" NOT NULL,
    id           uuid        NOT NULL,
    workspace_id text COLLATE "C" NOT NULL,
    requester    text,
    aliases      text[] COLLATE "C" NOT NULL,
    reason       text        NOT NULL,
    stopped_by   text        NOT NULL,
    stopped_by_alias text,
    stop_time    timestamptz NOT NULL,
    resume_time  timestamptz,
    is_swept     boolean     NOT NULL DEFAULT false,
    is_merged    boolean     NOT NULL DEFAULT false,
    CONSTRAINT stops_pkey PRIMARY KEY (namespace, id),
    CONSTRAINT stops_permanent_check CHECK (
        id <> 'ffffffff-ffff-ffff-ffff-ffffffffffff'
        OR workspace_id = '*' AND requester IS NULL AND resume_time IS NULL),
    CONSTRAINT stops_log_fkey FOREIGN KEY (namespace) REFERENCES approval_authority.logs (namespace)
);
COMMENT ON TABLE approval_authority.stops IS
    'Emergency stops. An active stop refuses every operation that it applies to';
COMMENT ON COLUMN approval_authority.stops.namespace IS 'The namespace';
COMMENT ON COLUMN approval_authority.stops.id IS
    'The stop, in the events about it. '
    'The maximum UUID is the permanent stop of an erased namespace';
COMMENT ON COLUMN approval_authority.stops.workspace_id IS
    'The workspace, with all below it; * stands for all';
COMMENT ON COLUMN approval_authority.stops.requester IS
    'A principal, or a name in on_behalf_of; null: everybody';
COMMENT ON COLUMN approval_authority.stops.aliases IS
    'The keys under which the stop''s requester is looked up in used_aliases.name';
COMMENT ON COLUMN approval_authority.stops.reason IS 'Why operations were stopped';
COMMENT ON COLUMN approval_authority.stops.stopped_by IS 'The principal that has stopped them';
COMMENT ON COLUMN approval_authority.stops.stopped_by_alias IS
    'The name that the issuer of that principal vouches for; null: none';
COMMENT ON COLUMN approval_authority.stops.stop_time IS
    'When the stop began. '
    'Open approvals from before this time are cancelled, even if the stop is resumed before that '
    'is done';
COMMENT ON COLUMN approval_authority.stops.resume_time IS 'When it was resumed; null: it is active';
COMMENT ON COLUMN approval_authority.stops.is_swept IS
    'Whether all approvals that the stop cancels have been closed. '
    'A stop that is resumed and swept is over';
COMMENT ON COLUMN approval_authority.stops.is_merged IS
    'A moved workspace takes along the active stops that it would otherwise escape. '
    'True if there were too many, so that this one stop for everybody replaces them';
CREATE INDEX stops_recent_idx ON approval_authority.stops (namespace, stop_time);
COMMENT ON INDEX approval_authority.stops_recent_idx IS
    'Finds the stops since a call''s first attempt, which can forbid replaying its answer';
CREATE INDEX stops_effective_idx ON approval_authority.stops (namespace)
    WHERE resume_time IS NULL OR NOT is_swept;
COMMENT ON INDEX approval_authority.stops_effective_idx IS 'Finds the few stops that matter';
CREATE INDEX stops_aliases_idx ON approval_authority.stops USING gin (aliases)
    WHERE resume_time IS NULL OR NOT is_swept;
COMMENT ON INDEX approval_authority.stops_aliases_idx IS 'Finds the stops that a new alias extends';

CREATE TABLE approval_authority.stop_changes (
    number    bigint NOT NULL,
    tag       uuid   NOT NULL DEFAULT gen_random_uuid(),
    namespace text COLLATE "C" NOT NULL,
    stop_id   uuid   NOT NULL,
    CONSTRAINT stop_changes_pkey PRIMARY KEY (number)
);
COMMENT ON TABLE approval_authority.stop_changes IS
    'The recent changes of stops and of the principals that they reach. '
    'Servers poll it to update their caches';
COMMENT ON COLUMN approval_authority.stop_changes.number IS
    'Counts from 1 across all namespaces, in commit order';
COMMENT ON COLUMN approval_authority.stop_changes.tag IS
    'Random, because a number is used again if a failover loses its change';
COMMENT ON COLUMN approval_authority.stop_changes.namespace IS 'The namespace of the stop';
COMMENT ON COLUMN approval_authority.stop_changes.stop_id IS 'The stop';

-- === 12. The clock and passkey registration ===

-- Statements read the time only here, so that tests can replace the clock.
CREATE FUNCTION approval_authority.clock() RETURNS timestamptz
    LANGUAGE sql VOLATILE PARALLEL SAFE
    AS 'SELECT clock_timestamp()';
COMMENT ON FUNCTION approval_authority.clock() IS
    'The time. A transaction uses one reading, taken after it has its locks, for all its events';

CREATE FUNCTION approval_authority.max_future_offset() RETURNS interval
    LANGUAGE sql IMMUTABLE PARALLEL SAFE
    AS $$ SELECT interval '1 day' $$;
COMMENT ON FUNCTION approval_authority.max_future_offset() IS
    'How far the time of a row may be ahead of the clock before it counts as forged';

ALTER TABLE approval_authority.new_history
    ALTER COLUMN begin_time SET DEFAULT approval_authority.clock();

-- The service cannot set this time, so an attacker with its password cannot leave behind a session
-- that never expires.
ALTER TABLE approval_authority.sessions
    ALTER COLUMN create_time SET DEFAULT approval_authority.clock();

CREATE FUNCTION approval_authority.register_passkey(
    id_ uuid, secret text, credential_id_ bytea, credential_ jsonb, name_ text
) RETURNS boolean
    LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    time_ timestamptz := approval_authority.clock();
    principal_ text := (SELECT p.principal FROM approval_authority.passkeys AS p WHERE p.id = id_);
BEGIN
    -- In one order, or two registrations of a person could deadlock.
    PERFORM p.id FROM approval_authority.passkeys AS p
    WHERE p.principal = principal_ AND p.register_time IS NULL AND p.remove_time IS NULL
    ORDER BY p.id FOR NO KEY UPDATE;
    UPDATE approval_authority.passkeys AS p
    SET credential_id = credential_id_, credential = credential_, name = name_,
        register_time = time_
    WHERE p.id = id_ AND p.invitation_hash = sha256(convert_to(secret, 'UTF8'))
        AND p.register_time IS NULL AND p.remove_time IS NULL AND p.expire_time > time_;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    UPDATE approval_authority.passkeys AS p SET remove_time = time_
    WHERE p.principal = principal_ AND p.register_time IS NULL AND p.remove_time IS NULL;
    RETURN true;
END
$$;
COMMENT ON FUNCTION approval_authority.register_passkey(uuid, text, bytea, jsonb, text) IS
    'Uses an invitation and ends the person''s others; false if it is not open. '
    'It takes the secret, not the hash, which a thief of the service''s password can read';

-- === 13. Retention ===

-- The service deletes events and approvals through one function only.

CREATE FUNCTION approval_authority.check_age(age_ms bigint) RETURNS void
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF age_ms < 86400000 THEN
        RAISE EXCEPTION 'events and approvals are kept for a day at least'
            USING ERRCODE = 'insufficient_privilege';
    END IF;
END
$$;
COMMENT ON FUNCTION approval_authority.check_age(bigint) IS
    'Stops a thief of the service''s password from deleting the last day';

CREATE FUNCTION approval_authority.tag(batch_id uuid) RETURNS bigint
    LANGUAGE sql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp
    AS $$ SELECT ('x' || left(replace(batch_id::text, '-', ''), 16))::bit(64)::bigint $$;
COMMENT ON FUNCTION approval_authority.tag(uuid) IS
    'The first eight bytes of a batch''s id. '
    'Cursors hold it, to recognise the event at their revision';

-- No name or text outlives its event, unless a decision still needs it. A row that another
-- transaction has locked is left for the next round.
CREATE FUNCTION approval_authority.prune_leftovers(
    namespace_ text, floor_ bigint, time_ timestamptz, cutoff timestamptz
) RETURNS void
    LANGUAGE plpgsql VOLATILE STRICT SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    longest_window constant interval := interval '8784 hours';
    oldest_event_time timestamptz := coalesce((
        SELECT e.event_time FROM approval_authority.events AS e
        WHERE e.namespace = namespace_ AND e.revision > floor_
        ORDER BY e.namespace, e.revision LIMIT 1
    ), 'infinity');
    -- Anything earlier has no event left, is at least a day old,
    -- and is older than every open approval.
    horizon timestamptz := least(oldest_event_time, cutoff);
    resumed uuid[] := ARRAY(
        SELECT s.id FROM approval_authority.stops AS s
        WHERE s.namespace = namespace_ AND s.resume_time < cutoff
            AND s.stopped_by <> 'erased:erased'
            AND NOT EXISTS (
                SELECT e.revision FROM approval_authority.events AS e
                WHERE e.namespace = namespace_ AND e.stop_id = s.id OFFSET 0));
    erased_stops bigint;
    next_time timestamptz;
BEGIN
    DELETE FROM approval_authority.lifted_denials AS l
    WHERE l.namespace = namespace_ AND l.end_time <= time_;
    DELETE FROM approval_authority.budget_uses AS u
    WHERE u.namespace = namespace_ AND u.revision <= floor_ AND u.end_time <= time_;
    DELETE FROM approval_authority.budget_blocks AS b
    WHERE b.namespace = namespace_ AND b.denial_hash = ANY (ARRAY(
        SELECT o.denial_hash FROM approval_authority.budget_blocks AS o
        WHERE o.namespace = namespace_ AND o.start_time <= time_ - longest_window
        FOR UPDATE SKIP LOCKED));
    -- By ctid, because a join on the key is quadratic if the planner takes the table for empty.
    DELETE FROM approval_authority.first_requests AS f
    WHERE f.ctid = ANY (ARRAY(
        SELECT o.ctid FROM approval_authority.first_requests AS o
        WHERE o.namespace = namespace_ AND o.update_time < horizon
        FOR UPDATE SKIP LOCKED));
    UPDATE approval_authority.series AS s SET last_run = s.last_run - 'title'
    WHERE s.namespace = namespace_ AND s.series_hash = ANY (ARRAY(
        SELECT o.series_hash FROM approval_authority.series AS o
        WHERE o.namespace = namespace_ AND o.last_run ->> 'title' IS NOT NULL
            AND o.run_time < horizon
        FOR UPDATE SKIP LOCKED));
    -- As in `erase --all`. Until a stop is swept, its requester decides which approvals it cancels.
    UPDATE approval_authority.stops AS s
    SET stopped_by = 'erased:erased', stopped_by_alias = NULL, reason = '', aliases = '{}',
        requester = CASE WHEN s.requester IS NOT NULL THEN 'erased:erased' END
    WHERE s.namespace = namespace_ AND s.id = ANY (ARRAY(
        SELECT o.id FROM approval_authority.stops AS o
        WHERE o.namespace = namespace_ AND o.id = ANY (resumed)
            AND o.resume_time < cutoff AND o.is_swept
        FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS erased_stops = ROW_COUNT;

    -- In a quiet namespace, no further event brings retention back for the rows that stay.
    next_time := least(
        (SELECT min(l.end_time) FROM approval_authority.lifted_denials AS l
            WHERE l.namespace = namespace_),
        (SELECT min(u.end_time) FROM approval_authority.budget_uses AS u
            WHERE u.namespace = namespace_ AND u.revision <= floor_),
        (SELECT min(b.start_time) + longest_window FROM approval_authority.budget_blocks AS b
            WHERE b.namespace = namespace_),
        (SELECT min(f.update_time) + (time_ - cutoff) FROM approval_authority.first_requests AS f
            WHERE f.namespace = namespace_ AND f.update_time < oldest_event_time),
        (SELECT min(s.run_time) + (time_ - cutoff) FROM approval_authority.series AS s
            WHERE s.namespace = namespace_ AND s.last_run ->> 'title' IS NOT NULL
                AND s.run_time < oldest_event_time),
        CASE WHEN erased_stops < cardinality(resumed) THEN time_ END);
    UPDATE approval_authority.logs AS l SET revisit_time = next_time
    WHERE l.namespace = namespace_ AND l.revisit_time IS DISTINCT FROM next_time;
END
$$;
COMMENT ON FUNCTION approval_authority.prune_leftovers(text, bigint, timestamptz, timestamptz) IS
    'The part of prune_log that removes what has outlived its event. '
    'It takes the last deleted revision, the time, and the time before which events may be deleted';

-- Deletes old events up to the first one that belongs to an open approval or to a denial in its
-- cooldown. Writers do not wait for it: its lock on logs is FOR NO KEY UPDATE, which permits their
-- foreign key checks, and it does not delete an approval that is locked.
CREATE FUNCTION approval_authority.prune_log(namespace_ text, age_ms bigint, chunk integer)
    RETURNS bigint
    LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    floor_ bigint;
    time_ timestamptz;
    event record;
    last_revision bigint;
    last_batch uuid;
    last_time timestamptz;
    ended uuid[] := '{}';
    cut bigint;
BEGIN
    PERFORM approval_authority.check_age(age_ms);
    SELECT l.floor_revision INTO floor_ FROM approval_authority.logs AS l
    WHERE l.namespace = namespace_
    FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    time_ := approval_authority.clock();
    FOR event IN
        SELECT e.revision, e.batch_id, e.event_time, e.version, a.id, a.state, a.cooldown_end,
            a.version = e.version AS is_last
        FROM approval_authority.events AS e
        LEFT JOIN LATERAL (
            SELECT a.id, a.state, a.cooldown_end, a.version FROM approval_authority.approvals AS a
            WHERE a.namespace = namespace_ AND a.id = e.approval_id OFFSET 0
        ) AS a ON true
        WHERE e.namespace = namespace_ AND e.revision > floor_
        ORDER BY e.namespace, e.revision LIMIT chunk
    LOOP
        EXIT WHEN event.event_time >= time_ - age_ms * interval '1 millisecond'
            OR event.state IN ('PENDING', 'APPROVED')
            OR event.cooldown_end > time_;
        IF event.is_last THEN
            PERFORM a.id FROM approval_authority.approvals AS a
            WHERE a.namespace = namespace_ AND a.id = event.id AND a.version = event.version
            FOR UPDATE SKIP LOCKED;
            EXIT WHEN NOT FOUND;
            ended := ended || event.id;
        END IF;
        last_revision := event.revision;
        last_batch := event.batch_id;
        last_time := event.event_time;
    END LOOP;
    IF last_revision IS NULL THEN
        PERFORM approval_authority.prune_leftovers(
            namespace_, floor_, time_, time_ - age_ms * interval '1 millisecond');
        RETURN 0;
    END IF;
    -- Both bounds are given so that the planner expects few rows.
    DELETE FROM approval_authority.events AS e
    WHERE e.namespace = namespace_ AND e.revision > floor_ AND e.revision <= last_revision;
    GET DIAGNOSTICS cut = ROW_COUNT;
    DELETE FROM approval_authority.approvals AS a
    WHERE a.namespace = namespace_ AND a.id = ANY (ended);
    DELETE FROM approval_authority.denials AS d
    WHERE d.namespace = namespace_ AND d.approval_id = ANY (ended);
    PERFORM approval_authority.prune_leftovers(
        namespace_, last_revision, time_, time_ - age_ms * interval '1 millisecond');
    UPDATE approval_authority.logs AS l
    SET floor_revision = last_revision, floor_tag = approval_authority.tag(last_batch),
        floor_time = greatest(l.floor_time, last_time)
    WHERE l.namespace = namespace_;
    RETURN cut;
END
$$;
COMMENT ON FUNCTION approval_authority.prune_log(text, bigint, integer) IS
    'Deletes at most a chunk of the events older than an age from the start of a log, '
    'each approval with its last event; returns how many events';

-- Once a workspace is deleted, only events about its approvals and stops can still mention it. So
-- its tombstone can go when retention has removed those events and the event of the deletion.
CREATE FUNCTION approval_authority.prune_workspaces(chunk integer) RETURNS bigint
    LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    unused record;
    removed bigint := 0;
BEGIN
    FOR unused IN
        SELECT w.namespace, w.id FROM approval_authority.logs AS l
        CROSS JOIN LATERAL (
            SELECT w.namespace, w.id FROM approval_authority.workspaces AS w
            WHERE w.namespace = l.namespace AND w.is_deleted AND w.revision <= l.floor_revision
                AND NOT EXISTS (
                    SELECT c.id FROM approval_authority.workspaces AS c
                    WHERE c.namespace = w.namespace AND c.parent_id = w.id OFFSET 0)
                AND NOT EXISTS (
                    SELECT a.id FROM approval_authority.approvals AS a
                    WHERE a.namespace = w.namespace AND a.workspace_id = w.id OFFSET 0)
                AND NOT EXISTS (
                    SELECT s.id FROM approval_authority.stops AS s
                    WHERE s.namespace = w.namespace AND s.workspace_id = w.id
                        AND (s.resume_time <= l.floor_time) IS NOT TRUE
                    OFFSET 0)
            FOR UPDATE SKIP LOCKED
        ) AS w
        LIMIT chunk
    LOOP
        DELETE FROM approval_authority.workspaces AS w
        WHERE w.namespace = unused.namespace AND w.id = unused.id;
        removed := removed + 1;
    END LOOP;
    RETURN removed;
END
$$;
COMMENT ON FUNCTION approval_authority.prune_workspaces(integer) IS
    'Deletes at most a chunk of the tombstones that no event, child or stop refers to; '
    'returns how many';

-- === 14. Triggers that maintain budget_uses and open_approvals ===

CREATE FUNCTION approval_authority.record_budget_use() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    used record;
    before record;
BEGIN
    SELECT u.id, u.budget, u.amount, u.end_time, u.key, u.request_hash INTO used
    FROM jsonb_to_record(NEW.budget_use) AS u (
        id uuid, budget text, amount numeric, end_time timestamptz, key text, request_hash text);
    SELECT u.total_amount, u.total_calls, u.use_time INTO before
    FROM approval_authority.budget_uses AS u
    WHERE u.namespace = NEW.namespace AND u.budget = used.budget AND u.principal = NEW.actor
    ORDER BY u.namespace DESC, u.budget DESC, u.principal DESC, u.use_time DESC, u.revision DESC
    LIMIT 1;
    -- The clock has stepped back, so this use belongs before others.
    IF before.use_time > NEW.event_time THEN
        WITH later AS (
            UPDATE approval_authority.budget_uses AS u
            SET total_amount = u.total_amount + used.amount, total_calls = u.total_calls + 1
            WHERE u.namespace = NEW.namespace AND u.budget = used.budget AND u.principal = NEW.actor
                AND u.use_time > NEW.event_time
            RETURNING u.total_amount - used.amount - u.amount AS total_amount,
                u.total_calls - 2 AS total_calls, u.use_time
        )
        SELECT l.total_amount, l.total_calls, l.use_time INTO before FROM later AS l
        ORDER BY l.total_calls LIMIT 1;
    END IF;
    INSERT INTO approval_authority.budget_uses (
        namespace, revision, id, workspace_id, principal, budget, amount,
        use_time, end_time, key, request_hash, on_behalf_of,
        total_amount, total_calls)
    VALUES (
        NEW.namespace, NEW.revision, used.id, NEW.workspace_id, NEW.actor, used.budget, used.amount,
        NEW.event_time, used.end_time, used.key, decode(used.request_hash, 'hex'), NEW.requester,
        coalesce(before.total_amount, 0) + used.amount, coalesce(before.total_calls, 0) + 1);
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.record_budget_use() IS
    'Adds the use of a budget to budget_uses, with its running totals';
CREATE TRIGGER events_budget_used AFTER INSERT ON approval_authority.events
    FOR EACH ROW WHEN (NEW.type = 'BUDGET_USED')
    EXECUTE FUNCTION approval_authority.record_budget_use();

-- Retention usually deletes the oldest uses, which leaves the totals valid. But after a window was
-- shortened, an older use can outlast newer ones. Raising its totals closes the gap, and does not
-- touch the last row, which a batch may be adding to.
CREATE FUNCTION approval_authority.adjust_budget_totals() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE approval_authority.budget_uses AS u
    SET total_amount = u.total_amount + gap.amount, total_calls = u.total_calls + gap.calls
    FROM (
        SELECT r.namespace, r.revision, sum(r.deleted_amount) OVER later AS amount,
            count(r.deleted_amount) OVER later AS calls
        FROM (
            SELECT d.namespace, d.budget, d.principal, d.use_time, d.revision,
                d.amount AS deleted_amount
            FROM deleted_uses AS d
            UNION ALL
            SELECT a.namespace, a.budget, a.principal, older.use_time, older.revision, NULL
            FROM (
                SELECT d.namespace, d.budget, d.principal, max(d.use_time) AS use_time
                FROM deleted_uses AS d
                GROUP BY d.namespace, d.budget, d.principal
            ) AS a
            CROSS JOIN LATERAL (
                SELECT o.use_time, o.revision FROM approval_authority.budget_uses AS o
                WHERE o.namespace = a.namespace AND o.budget = a.budget
                    AND o.principal = a.principal AND o.use_time <= a.use_time
                OFFSET 0
            ) AS older
        ) AS r
        WINDOW later AS (
            PARTITION BY r.namespace, r.budget, r.principal
            ORDER BY r.use_time DESC, r.revision DESC)
    ) AS gap
    WHERE u.namespace = gap.namespace AND u.revision = gap.revision AND gap.calls > 0;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.adjust_budget_totals() IS
    'Keeps the running totals right when uses of a budget are deleted';
CREATE TRIGGER budget_uses_deleted AFTER DELETE ON approval_authority.budget_uses
    REFERENCING OLD TABLE AS deleted_uses
    FOR EACH STATEMENT EXECUTE FUNCTION approval_authority.adjust_budget_totals();

CREATE FUNCTION approval_authority.add_open_approvals() RETURNS trigger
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
COMMENT ON FUNCTION approval_authority.add_open_approvals() IS
    'Adds new approvals to open_approvals';
CREATE TRIGGER approvals_opened AFTER INSERT ON approval_authority.approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION approval_authority.add_open_approvals();

CREATE FUNCTION approval_authority.delete_open_approvals() RETURNS trigger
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
COMMENT ON FUNCTION approval_authority.delete_open_approvals() IS
    'Deletes approvals from open_approvals when they reach a final state';
CREATE TRIGGER approvals_closed AFTER UPDATE ON approval_authority.approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION approval_authority.delete_open_approvals();

-- When a request is approved, it gets a new expire_time. If that is earlier than both the old
-- expire_time and the next escalation, this moves wake_time earlier. Otherwise wake_time is already
-- early enough.
CREATE FUNCTION approval_authority.advance_wake_time() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE approval_authority.open_approvals AS o
    SET wake_time = least(o.wake_time, NEW.expire_time)
    WHERE o.namespace = NEW.namespace AND o.approval_id = NEW.id;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.advance_wake_time() IS
    'Moves an open approval''s wake_time earlier';
CREATE TRIGGER approvals_expire_earlier AFTER UPDATE ON approval_authority.approvals
    FOR EACH ROW
    WHEN (NEW.state = 'APPROVED' AND NEW.expire_time < least(OLD.expire_time, OLD.escalate_time))
    EXECUTE FUNCTION approval_authority.advance_wake_time();

-- === 15. Guards for approvals, denials and events ===

-- These triggers guard against an attacker who has the service's password.
--
-- The service checks these rules itself, in crates/core/src/approval. Without the triggers, an
-- attacker could break them and leave no trace. An event must be inserted before its approval is
-- updated. Apart from that, these triggers accept statements in any order.

CREATE FUNCTION approval_authority.refuse_change() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION 'approval % is %: the trigger % refuses this change', OLD.id, OLD.state, TG_NAME
        USING ERRCODE = 'insufficient_privilege';
END
$$;
COMMENT ON FUNCTION approval_authority.refuse_change() IS 'Refuses to change an approval';

-- The WHEN clause lists the allowed changes and negates the list, so a valid update calls no
-- function, and any other update raises an error:
--
-- - A pending approval can change in any way, except to CONSUMED. Once it is no longer pending,
--   only erasure can change its verdicts and additional reasons.
-- - An approved one can only become CONSUMED, EXPIRED, WITHDRAWN, REVOKED or CANCELLED.
-- - A consumed one can only get its result. An unknown result can be replaced once.
-- - The cooldown of a denied one can end earlier.
-- - An approval in any final state can be erased once.
CREATE TRIGGER approvals_final_states AFTER UPDATE ON approval_authority.approvals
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
    EXECUTE FUNCTION approval_authority.refuse_change();

-- The version never decreases, because that would bring back the verdicts of an earlier event.
-- expire_time and decide_time can change only when a pending request is decided before it expires.
-- Neither rule reads the clock, which can step back.
CREATE TRIGGER approvals_version_and_times AFTER UPDATE ON approval_authority.approvals
    FOR EACH ROW WHEN ((
        NEW.version >= OLD.version AND (
            NEW.expire_time = OLD.expire_time
                AND NEW.decide_time IS NOT DISTINCT FROM OLD.decide_time
            OR OLD.state = 'PENDING' AND NEW.decide_time < OLD.expire_time
        )
    ) IS NOT TRUE)
    EXECUTE FUNCTION approval_authority.refuse_change();

CREATE FUNCTION approval_authority.record_denial() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO approval_authority.denials (
        namespace, denial_hash, approval_id, workspace_id, action, deny_time, cooldown_end, kind)
    VALUES (
        NEW.namespace, coalesce(NEW.denial_hash, NEW.request_hash), NEW.id, NEW.workspace_id,
        NEW.action, NEW.decide_time, NEW.cooldown_end,
        CASE WHEN NEW.verdicts -> -1 -> 'allow_retry' = 'true'
            THEN 'CHANGE_REQUESTED' ELSE 'DENIED' END);
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.record_denial() IS
    'Adds a denial to denials. Retention deletes it with its approval';
CREATE TRIGGER approvals_denied AFTER UPDATE ON approval_authority.approvals
    FOR EACH ROW WHEN (NEW.state = 'DENIED' AND OLD.state <> 'DENIED')
    EXECUTE FUNCTION approval_authority.record_denial();

CREATE FUNCTION approval_authority.lift_denial() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE approval_authority.denials AS d SET cooldown_end = NEW.cooldown_end, kind = 'LIFTED'
    WHERE d.namespace = NEW.namespace AND d.approval_id = NEW.id;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.lift_denial() IS 'Ends a cooldown in denials, too';
CREATE TRIGGER approvals_denial_lifted AFTER UPDATE ON approval_authority.approvals
    FOR EACH ROW WHEN (OLD.state = 'DENIED' AND NEW.cooldown_end <> OLD.cooldown_end)
    EXECUTE FUNCTION approval_authority.lift_denial();

-- Every updated approval must match the event that has its version. That leaves a trace, because
-- the service can never change an event, and cannot delete it for a day.
--
-- The quorum counts principals here, because only the policy knows which of them are one person.
CREATE FUNCTION approval_authority.check_verdicts() RETURNS trigger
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
COMMENT ON FUNCTION approval_authority.check_verdicts() IS
    'Checks that each updated approval has the same state, verdicts, cooldown_end, stale_time and '
    'cancellation as the event with its version. An APPROVED one also needs approving verdicts '
    'from enough principals other than the requester, including every required group';
CREATE TRIGGER approvals_verdicts AFTER UPDATE ON approval_authority.approvals
    REFERENCING NEW TABLE AS new_approvals
    FOR EACH STATEMENT EXECUTE FUNCTION approval_authority.check_verdicts();

CREATE FUNCTION approval_authority.check_reasons() RETURNS trigger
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
COMMENT ON FUNCTION approval_authority.check_reasons() IS
    'Checks that events show each additional reason';
CREATE TRIGGER approvals_reasons AFTER UPDATE ON approval_authority.approvals
    FOR EACH ROW WHEN (OLD.state = 'PENDING' AND NEW.additional_reasons <> OLD.additional_reasons)
    EXECUTE FUNCTION approval_authority.check_reasons();

CREATE FUNCTION approval_authority.check_revisions() RETURNS trigger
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
COMMENT ON FUNCTION approval_authority.check_revisions() IS
    'Checks that new events continue their log without a gap, and are new';
CREATE TRIGGER events_revisions AFTER INSERT ON approval_authority.events
    REFERENCING NEW TABLE AS new_events
    FOR EACH STATEMENT EXECUTE FUNCTION approval_authority.check_revisions();

-- === 16. Planner settings and sample rows ===

-- The service plans each statement once per connection, without its parameters. The plan must suit
-- every namespace, also a new one that grows by ten thousand rows before the next ANALYZE. So we
-- tell the planner that all rows are in one namespace, and that a lookup by any other key finds few
-- rows.
ALTER TABLE approval_authority.approvals
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1),
    ALTER COLUMN action SET (n_distinct = -1);
ALTER TABLE approval_authority.open_approvals
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1);
ALTER TABLE approval_authority.denials
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1);
ALTER TABLE approval_authority.events
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN approval_id SET (n_distinct = -1);
ALTER TABLE approval_authority.budget_uses
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN workspace_id SET (n_distinct = -1);
ALTER TABLE approval_authority.workspaces
    ALTER COLUMN namespace SET (n_distinct = 1),
    ALTER COLUMN parent_id SET (n_distinct = -1);

-- Statistics hold sample values, which the service can read in pg_stats. They outlast erasure and
-- retention, and ANALYZE keeps them if it finds a table empty. So columns that can hold a name, a
-- text or an unsalted hash have none.
-- A later migration must switch them off for its own such columns.
DO $$
DECLARE
    private record;
BEGIN
    FOR private IN
        SELECT c.relname, a.attname FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid
        WHERE c.relnamespace = 'approval_authority'::regnamespace AND c.relkind = 'r'
            AND c.relname <> 'schema_history'
            AND a.atttypid = ANY (ARRAY['text', 'text[]', 'jsonb', 'bytea']::regtype[])
            AND a.attname NOT IN (
                'namespace', 'id', 'workspace_id', 'parent_id', 'action', 'budget', 'backend',
                'endpoint', 'state', 'type', 'cancellation')
    LOOP
        EXECUTE format('ALTER TABLE approval_authority.%I ALTER COLUMN %I SET STATISTICS 0',
            private.relname, private.attname);
    END LOOP;
END
$$;

-- The planner knows nothing about a new table, and would scan it. So we insert sample rows, analyze
-- them and delete them again. The statistics stay until 4,000 rows have changed. The empty pages
-- stay too, so that no table looks small.
--
-- open_approvals, denials, workspaces, budget_uses and first_requests are often empty later, too.
-- If VACUUM found them empty, the planner would take any index that contains the namespace, and
-- read a whole namespace to find one row. So their sample rows stay, in the namespace *, which is
-- not a valid name for a real one.
DO $$
DECLARE
    table_ text;
BEGIN
    FOREACH table_ IN ARRAY ARRAY['approvals', 'open_approvals', 'denials', 'events', 'workspaces']
    LOOP
        EXECUTE format('ALTER TABLE approval_authority.%I SET (vacuum_truncate = off,
            autovacuum_vacuum_threshold = 4000, autovacuum_vacuum_insert_threshold = 4000,
            autovacuum_analyze_threshold = 4000)', table_);
    END LOOP;
END
$$;

INSERT INTO approval_authority.logs (namespace, epoch) VALUES ('sample', gen_random_uuid());
INSERT INTO approval_authority.approvals (
    namespace, id, workspace_id, action, context,
    request_hash, requested_by, on_behalf_of, reason,
    approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
    create_time, state, version, expire_time,
    decide_time, consume_time, consumed_by, consumed_key, cooldown_end, close_time)
SELECT 'sample', gen_random_uuid(), 'workspace-' || n % 500, 'action-' || n % 4, '{}',
    sha256(convert_to(n::text, 'UTF8')), 'tokens:backend-' || n % 3, '', '',
    1, 3600000, 1, '',
    t.time, s.state, 3, t.time + interval '1 hour',
    CASE WHEN s.state IN ('PENDING', 'EXPIRED') THEN NULL ELSE t.time END,
    CASE WHEN s.state = 'CONSUMED' THEN t.time END,
    CASE WHEN s.state = 'CONSUMED' THEN 'tokens:backend-' || n % 3 END,
    CASE WHEN s.state = 'CONSUMED' THEN n::text END,
    CASE WHEN s.state = 'DENIED' THEN t.time END,
    CASE WHEN s.state = 'EXPIRED' THEN t.time END
FROM generate_series(1, 1000) AS n
CROSS JOIN LATERAL (
    SELECT timestamptz '2026-01-01 00:00:00Z' + n * interval '1 minute' AS time
) AS t
CROSS JOIN LATERAL (
    SELECT CASE
        WHEN n % 100 < 80 THEN 'CONSUMED'
        WHEN n % 100 < 90 THEN 'DENIED'
        WHEN n % 100 < 94 THEN 'EXPIRED'
        WHEN n % 100 < 98 THEN 'PENDING'
        ELSE 'APPROVED'
    END AS state
) AS s;
INSERT INTO approval_authority.open_approvals (
    namespace, approval_id, workspace_id, request_hash,
    requested_by, on_behalf_of, action, wake_time)
SELECT '*', a.id, a.workspace_id, a.request_hash,
    a.requested_by, a.on_behalf_of, a.action, a.create_time
FROM approval_authority.approvals AS a;
INSERT INTO approval_authority.denials (
    namespace, denial_hash, approval_id, workspace_id, action, deny_time, cooldown_end)
SELECT '*', a.request_hash, a.id, a.workspace_id, a.action, a.create_time, a.create_time
FROM approval_authority.approvals AS a;
INSERT INTO approval_authority.events (
    namespace, revision, type, workspace_id, approval_id, version,
    state, verdicts, expire_time, event_time, batch_id)
SELECT a.namespace, row_number() OVER (ORDER BY a.id), 'REQUESTED', a.workspace_id, a.id, a.version,
    a.state, '[]', a.expire_time, a.create_time, gen_random_uuid()
FROM approval_authority.approvals AS a;
INSERT INTO approval_authority.workspaces (namespace, id, parent_id, display_name)
SELECT '*', 'workspace-' || n, CASE WHEN n > 1 THEN 'workspace-1' END, ''
FROM generate_series(1, 1000) AS n;
INSERT INTO approval_authority.budget_uses (
    namespace, revision, id, workspace_id, principal, budget, amount,
    use_time, end_time, key, request_hash, total_amount, total_calls)
SELECT '*', row_number() OVER (ORDER BY a.create_time), a.id, a.workspace_id, a.requested_by,
    a.action, 0, a.create_time, a.expire_time, a.consumed_key, a.request_hash, 0, 1
FROM approval_authority.approvals AS a;
INSERT INTO approval_authority.first_requests (
    namespace, series_hash, denial_hash, request_time, request_hash, update_time)
SELECT '*', a.request_hash, a.request_hash, a.create_time, a.request_hash, a.create_time
FROM approval_authority.approvals AS a;

ANALYZE approval_authority.approvals, approval_authority.open_approvals, approval_authority.denials,
    approval_authority.events, approval_authority.workspaces, approval_authority.budget_uses,
    approval_authority.first_requests;

DELETE FROM approval_authority.events;
DELETE FROM approval_authority.open_approvals WHERE namespace = 'sample';
DELETE FROM approval_authority.approvals;
DELETE FROM approval_authority.logs;

-- === 17. Guards for workspaces and stops ===

-- The last guard against an attacker who has the service's password. It comes after the sample
-- rows, which have no events.
--
-- The tree determines who may decide, so each change of it must have an event of its own. A new
-- display_name or a later replay_cutoff needs no event, because neither allows anything.
CREATE FUNCTION approval_authority.check_workspace() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    event record;
    keeps_parent boolean := NEW.parent_id IS NOT DISTINCT FROM OLD.parent_id;
    keeps_state boolean := NEW.is_deleted = coalesce(OLD.is_deleted, false);
    keeps_tags boolean := NEW.tags = coalesce(OLD.tags, '[]');
    keeps_cutoff boolean :=
        coalesce(NEW.replay_cutoff, '-infinity') >= coalesce(OLD.replay_cutoff, '-infinity');
BEGIN
    IF keeps_parent AND keeps_state AND keeps_tags AND keeps_cutoff
            AND NEW.revision = coalesce(OLD.revision, 0)
        -- The owner is exempt, because it could drop this trigger anyway.
        OR pg_has_role(
            current_user, (SELECT c.relowner FROM pg_class AS c WHERE c.oid = TG_RELID), 'MEMBER')
    THEN
        RETURN NULL;
    END IF;
    SELECT e.type, e.workspace_id, e.parent_id, e.tags INTO event
    FROM approval_authority.events AS e
    WHERE e.namespace = NEW.namespace AND e.revision BETWEEN NEW.revision AND NEW.revision
        AND e.revision > coalesce(OLD.revision, 0)
    ORDER BY e.namespace, e.revision LIMIT 1;
    IF (
        event.workspace_id = NEW.id AND coalesce(event.tags, '[]') = NEW.tags AND keeps_cutoff
        AND CASE event.type
            WHEN 'WORKSPACE_CREATED' THEN
                NOT NEW.is_deleted AND event.parent_id IS NOT DISTINCT FROM NEW.parent_id
                AND (TG_OP = 'INSERT' OR OLD.is_deleted AND keeps_parent)
            WHEN 'WORKSPACE_MOVED' THEN
                keeps_state AND keeps_tags AND event.parent_id IS NOT DISTINCT FROM NEW.parent_id
            WHEN 'WORKSPACE_TAGS_CHANGED' THEN keeps_state AND keeps_parent
            WHEN 'WORKSPACE_DELETED' THEN NEW.is_deleted AND keeps_parent AND keeps_tags
        END
    ) IS NOT TRUE THEN
        RAISE EXCEPTION 'workspace % lacks an event of its change', NEW.id
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.check_workspace() IS
    'Checks that a new event records the change of a workspace';
CREATE CONSTRAINT TRIGGER workspaces_moves AFTER INSERT OR UPDATE ON approval_authority.workspaces
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION approval_authority.check_workspace();

CREATE FUNCTION approval_authority.check_stop() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    event record;
BEGIN
    IF TG_OP = 'UPDATE' AND NEW.resume_time IS NOT DISTINCT FROM OLD.resume_time THEN
        RETURN NULL;
    END IF;
    IF NEW.id = 'ffffffff-ffff-ffff-ffff-ffffffffffff'
        AND NOT pg_has_role(
            current_user, (SELECT c.relowner FROM pg_class AS c WHERE c.oid = TG_RELID), 'MEMBER')
    THEN
        RAISE EXCEPTION 'only the schema''s owner can stop a namespace permanently'
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    -- The recovery from a restore adds no stop to a namespace that already has a restore's stop. So
    -- the service must not be able to forge such a stop, or to resume one.
    IF NEW.stopped_by LIKE 'database:%' AND NEW.workspace_id = '*' AND NEW.requester IS NULL
        AND NOT pg_has_role(
            current_user, (SELECT c.relowner FROM pg_class AS c WHERE c.oid = TG_RELID), 'MEMBER')
    THEN
        RAISE EXCEPTION 'only the schema''s owner can begin or end the stop of a restore'
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    SELECT e.type, e.xmin = pg_current_xact_id()::xid AS is_new INTO event
    FROM approval_authority.events AS e
    WHERE e.namespace = NEW.namespace AND e.stop_id = NEW.id
    ORDER BY e.revision DESC LIMIT 1;
    IF (
        event.is_new
        AND event.type = CASE WHEN NEW.resume_time IS NULL THEN 'STOPPED' ELSE 'RESUMED' END
    ) IS NOT TRUE THEN
        RAISE EXCEPTION 'stop % lacks an event of its change', NEW.id
            USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.check_stop() IS
    'Checks that an event of the same transaction records a stop that begins or ends';
CREATE CONSTRAINT TRIGGER stops_changes AFTER INSERT OR UPDATE ON approval_authority.stops
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION approval_authority.check_stop();

-- === 18. Triggers that maintain stop_changes ===

-- The advisory lock puts stop_changes.number in commit order. All namespaces share it, so the
-- triggers are deferred: it is held only during COMMIT, where a frozen server cannot keep it. The
-- function enables bitmap scans, because the GIN index of aliases needs them and the service's
-- sessions disable them.
CREATE FUNCTION approval_authority.record_stop_change() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    SET enable_bitmapscan = on
AS $$
DECLARE
    newest bigint;
BEGIN
    PERFORM pg_advisory_xact_lock(1937010544);
    SELECT coalesce(max(c.number), 0) INTO newest FROM approval_authority.stop_changes AS c;
    -- Pruning is safe: a server that no longer finds the last row it has seen reads all stops
    -- again.
    IF newest % 1000 = 0 THEN
        DELETE FROM approval_authority.stop_changes AS c WHERE c.number <= newest - 10000;
    END IF;
    IF TG_TABLE_NAME = 'stops' THEN
        INSERT INTO approval_authority.stop_changes (number, namespace, stop_id)
        VALUES (newest + 1, NEW.namespace, NEW.id);
    ELSE
        INSERT INTO approval_authority.stop_changes (number, namespace, stop_id)
        SELECT newest + row_number() OVER (), s.namespace, s.id FROM approval_authority.stops AS s
        WHERE (s.resume_time IS NULL OR NOT s.is_swept)
            AND s.aliases @> ARRAY[coalesce(NEW.name, OLD.name)];
    END IF;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION approval_authority.record_stop_change() IS
    'Appends to stop_changes, and prunes it to about 10,000 rows';
CREATE CONSTRAINT TRIGGER stops_recorded AFTER INSERT OR UPDATE ON approval_authority.stops
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION approval_authority.record_stop_change();
CREATE CONSTRAINT TRIGGER used_aliases_recorded
    AFTER INSERT OR DELETE ON approval_authority.used_aliases
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION approval_authority.record_stop_change();

-- === 19. The oldest compatible server ===

INSERT INTO approval_authority.schema_compatibility (migration, oldest_server) VALUES (1, '0.1.0');
