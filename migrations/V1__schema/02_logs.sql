-- Each namespace's event log: its lock, its events, and the Merkle tree over them.

CREATE TABLE logs (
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
COMMENT ON TABLE logs IS 'One event log for each namespace';
COMMENT ON COLUMN logs.namespace IS 'The namespace: a tenant with its own approvals and event log';
COMMENT ON COLUMN logs.epoch IS
    'Identifies the history. A restored database gets a new epoch, so that old cursors are refused';
COMMENT ON COLUMN logs.floor_revision IS
    'The last revision that retention has deleted; 0 while the log is complete';
COMMENT ON COLUMN logs.floor_tag IS
    'Tag of the event at floor_revision, to check a cursor that stands there';
COMMENT ON COLUMN logs.floor_time IS
    'Time of the event at floor_revision, '
    'so that an export can warn about a period that is incomplete; null while the log is complete';
COMMENT ON COLUMN logs.revisit_time IS
    'When retention should return for rows that it had to keep after deleting their events, such '
    'as budget uses; null: there are none';
COMMENT ON COLUMN logs.erasures IS
    'How often `erase` has changed events of this log. '
    'Servers drop their cached events when it changes';

CREATE TABLE log_locks (
    namespace text COLLATE "C" NOT NULL,
    lockable  boolean NOT NULL DEFAULT true,
    CONSTRAINT log_locks_pkey PRIMARY KEY (namespace),
    CONSTRAINT log_locks_log_fkey FOREIGN KEY (namespace)
        REFERENCES logs (namespace) ON DELETE CASCADE,
    CONSTRAINT log_locks_lockable_check CHECK (lockable)
);
COMMENT ON TABLE log_locks IS
    'A transaction locks this row to append to the log. '
    'The row never changes: dead versions would slow the lock down';
COMMENT ON COLUMN log_locks.namespace IS 'The namespace';
COMMENT ON COLUMN log_locks.lockable IS
    'Always true. FOR UPDATE needs the privilege to update a column, '
    'and the service has it for this column';

CREATE TABLE events (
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
-- Not compressed, so that pg_column_size() tells a reader their size without reading them.
ALTER TABLE events ALTER COLUMN verdicts SET STORAGE EXTERNAL;
COMMENT ON TABLE events IS
    'The event logs, in commit order. '
    'Each event holds the changeable part of its approval after the change';
COMMENT ON COLUMN events.namespace IS 'The namespace';
COMMENT ON COLUMN events.revision IS 'Position in the log: counts up by 1, in commit order';
COMMENT ON COLUMN events.type IS 'The kind of change';
COMMENT ON COLUMN events.workspace_id IS
    'The approval''s workspace, or the ancestor to which it was escalated; '
    'or the workspace that has changed';
COMMENT ON COLUMN events.parent_id IS
    'The workspace''s parent after a change of the tree; null: it is a root, or was deleted';
COMMENT ON COLUMN events.moved_from IS 'The parent that it had before; null: none';
COMMENT ON COLUMN events.stop_id IS 'The stop that begins or ends';
COMMENT ON COLUMN events.cancellation IS 'For CANCELLED: as in approvals';
COMMENT ON COLUMN events.move_paths IS
    'For a change of the tree other than a deletion: '
    'the paths before and after, which decide who gets the event. No proof covers them';
COMMENT ON COLUMN events.tags IS 'The workspace''s own tags after a change of the tree; null: none';
COMMENT ON COLUMN events.stop_aliases IS
    'For STOPPED: the stop''s aliases, so that an audit can check them; null: none';
COMMENT ON COLUMN events.is_merged_stop IS
    'For STOPPED: as stops.is_merged, so that an audit can check it';
COMMENT ON COLUMN events.requester IS
    'For STOPPED and RESUMED: whom the stop applies to, as in stops. '
    'For BUDGET_USED: the call''s on_behalf_of';
COMMENT ON COLUMN events.budget_use IS
    'For BUDGET_USED: the use''s id, the budget, the amount and the operation with its context. '
    'The reason is in note';
COMMENT ON COLUMN events.stale_time IS 'As in approvals, after the change';
COMMENT ON COLUMN events.approval_id IS
    'The approval; null in events about workspaces, stops and budgets';
COMMENT ON COLUMN events.version IS 'The approval''s version after the change';
COMMENT ON COLUMN events.state IS 'The approval''s state after the change';
COMMENT ON COLUMN events.verdicts IS 'As in approvals, after the change';
COMMENT ON COLUMN events.expire_time IS 'As in approvals, after the change';
COMMENT ON COLUMN events.decide_time IS 'As in approvals, after the change';
COMMENT ON COLUMN events.consume_time IS 'As in approvals, after the change';
COMMENT ON COLUMN events.consumed_by IS 'As in approvals, after the change';
COMMENT ON COLUMN events.cooldown_end IS 'As in approvals, after the change';
COMMENT ON COLUMN events.result IS 'As in approvals, after the change';
COMMENT ON COLUMN events.actor IS 'The principal that caused it; null: the service itself';
COMMENT ON COLUMN events.actor_alias IS
    'For stops and approvals: the name that the actor''s issuer vouches for; '
    'null: none, or a verdict or the request holds it';
COMMENT ON COLUMN events.note IS 'The actor''s reason, where no verdict holds it';
COMMENT ON COLUMN events.passkeys IS
    'Ids of the passkeys with which a denial was lifted or a stop resumed, '
    'or whose removal caused the event; null: none';
COMMENT ON COLUMN events.event_time IS 'When, by the database''s clock';
COMMENT ON COLUMN events.batch_id IS
    'The transaction that wrote it. '
    'A server that lost the answer to COMMIT looks for it; cursors are checked by it';
COMMENT ON COLUMN events.salt IS
    'Random bytes in the private part of its leaf (crates/evidence/src/leaf.rs); '
    'null: written without [evidence], or erased';
COMMENT ON COLUMN events.private_hash IS 'Hash of the private part, once that was erased';
COMMENT ON COLUMN events.leaf_hash IS
    'Hash of its leaf in the log''s tree; null: written without [evidence]';
CREATE INDEX events_consume_time_idx
    ON events (namespace, consume_time, approval_id) WHERE type = 'CONSUMED';
COMMENT ON INDEX events_consume_time_idx IS
    'Finds the approvals that ran in a period but were requested before it';
CREATE INDEX events_stop_idx ON events (stop_id, namespace, revision)
    WHERE stop_id IS NOT NULL;
COMMENT ON INDEX events_stop_idx IS 'Finds the events of a stop';

-- The log has no gaps, even if an attacker has the service's password.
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

CREATE TABLE trees (
    namespace   text COLLATE "C" NOT NULL,
    epoch       uuid   NOT NULL,
    size        bigint NOT NULL,
    root        bytea  NOT NULL,
    signed_size bigint NOT NULL DEFAULT 0,
    checkpoint  text,
    CONSTRAINT trees_pkey PRIMARY KEY (namespace, epoch),
    CONSTRAINT trees_log_fkey FOREIGN KEY (namespace)
        REFERENCES logs (namespace),
    CONSTRAINT trees_root_check CHECK (octet_length(root) = 32),
    CONSTRAINT trees_signed_size_check CHECK (signed_size <= size)
);
COMMENT ON TABLE trees IS
    'The Merkle tree over each history of a log. '
    'The leaf of revision 1 is the first; an event without a leaf counts as an empty one';
COMMENT ON COLUMN trees.namespace IS 'The log';
COMMENT ON COLUMN trees.epoch IS 'The log''s history';
COMMENT ON COLUMN trees.size IS 'The last revision in the tree';
COMMENT ON COLUMN trees.root IS
    'The root of the tree of this size. It is stored before it is signed';
COMMENT ON COLUMN trees.signed_size IS 'The size in checkpoint; 0: nothing is signed yet';
COMMENT ON COLUMN trees.checkpoint IS 'The last checkpoint, as in C2SP tlog-checkpoint';

CREATE TABLE tree_tiles (
    namespace text COLLATE "C" NOT NULL,
    epoch     uuid    NOT NULL,
    level     integer NOT NULL,
    position  bigint  NOT NULL,
    hashes    bytea   NOT NULL,
    CONSTRAINT tree_tiles_pkey PRIMARY KEY (namespace, epoch, level, position),
    CONSTRAINT tree_tiles_tree_fkey FOREIGN KEY (namespace, epoch)
        REFERENCES trees (namespace, epoch),
    CONSTRAINT tree_tiles_hashes_check CHECK (octet_length(hashes) % 32 = 0)
);
COMMENT ON TABLE tree_tiles IS
    'The hashes of each tree, in tiles. They stay when retention deletes the events';
COMMENT ON COLUMN tree_tiles.namespace IS 'The log';
COMMENT ON COLUMN tree_tiles.epoch IS 'The log''s history';
COMMENT ON COLUMN tree_tiles.level IS '0: hashes of leaves. Above: roots of the full tiles below';
COMMENT ON COLUMN tree_tiles.position IS 'Its place in the level, from 0';
COMMENT ON COLUMN tree_tiles.hashes IS 'Up to 16 hashes';
