-- Budgets allow small operations without a person. In a series, requests replace one another.

CREATE TABLE budget_uses (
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
COMMENT ON TABLE budget_uses IS
    'The operations that budgets have allowed. '
    'A trigger on events writes them, so the service can neither forget nor remove one. '
    'The rows of namespace * are samples for the planner';
COMMENT ON COLUMN budget_uses.namespace IS 'The namespace';
COMMENT ON COLUMN budget_uses.revision IS 'Its event, which has the context and the reason';
COMMENT ON COLUMN budget_uses.id IS 'UUIDv7, as in approvals';
COMMENT ON COLUMN budget_uses.workspace_id IS 'As in approvals';
COMMENT ON COLUMN budget_uses.principal IS 'Whose budget it is';
COMMENT ON COLUMN budget_uses.budget IS 'The name in the policy';
COMMENT ON COLUMN budget_uses.amount IS 'Its share of the sum; 0 if only calls count';
COMMENT ON COLUMN budget_uses.use_time IS 'When it was allowed';
COMMENT ON COLUMN budget_uses.end_time IS
    'The end of its window. Retention keeps it until then, also without its event';
COMMENT ON COLUMN budget_uses.key IS 'The idempotency key of the call; null: none';
COMMENT ON COLUMN budget_uses.request_hash IS 'As in approvals; zeros once the use is erased';
COMMENT ON COLUMN budget_uses.on_behalf_of IS
    'The person for whom the principal asked; null: nobody';
COMMENT ON COLUMN budget_uses.total_amount IS
    'The running total of the principal''s budget, in the order of use_time and revision. '
    'Only the difference between two rows has a meaning';
COMMENT ON COLUMN budget_uses.total_calls IS 'The same for the number of uses';
CREATE INDEX budget_uses_window_idx
    ON budget_uses (namespace, budget, principal, use_time, revision);
COMMENT ON INDEX budget_uses_window_idx IS 'Finds the first and the last use in a window';
CREATE UNIQUE INDEX budget_uses_idempotency_key
    ON budget_uses (namespace, principal, key) WHERE key IS NOT NULL;
COMMENT ON INDEX budget_uses_idempotency_key IS 'An idempotency key of a principal counts once';
CREATE UNIQUE INDEX budget_uses_id_key ON budget_uses (namespace, id);
COMMENT ON INDEX budget_uses_id_key IS 'Finds a use, and lists uses newest first';
CREATE INDEX budget_uses_runs_idx ON budget_uses (request_hash, namespace, use_time);
COMMENT ON INDEX budget_uses_runs_idx IS 'Finds the earlier runs of an operation';
CREATE INDEX budget_uses_workspace_idx ON budget_uses (namespace, workspace_id, id);
COMMENT ON INDEX budget_uses_workspace_idx IS 'Lists a workspace, newest first';

CREATE FUNCTION record_budget_use() RETURNS trigger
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
COMMENT ON FUNCTION record_budget_use() IS
    'Adds the use of a budget to budget_uses, with its running totals';
CREATE TRIGGER events_budget_used AFTER INSERT ON events
    FOR EACH ROW WHEN (NEW.type = 'BUDGET_USED')
    EXECUTE FUNCTION record_budget_use();

-- Retention usually deletes the oldest uses, which leaves the totals valid. But after a window was
-- shortened, an older use can outlast newer ones. Raising its totals closes the gap, and does not
-- touch the last row, which a batch may be adding to.
CREATE FUNCTION adjust_budget_totals() RETURNS trigger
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
COMMENT ON FUNCTION adjust_budget_totals() IS
    'Keeps the running totals right when uses of a budget are deleted';
CREATE TRIGGER budget_uses_deleted AFTER DELETE ON budget_uses
    REFERENCING OLD TABLE AS deleted_uses
    FOR EACH STATEMENT EXECUTE FUNCTION adjust_budget_totals();

CREATE TABLE budget_blocks (
    namespace   text COLLATE "C" NOT NULL,
    denial_hash bytea       NOT NULL,
    start_time  timestamptz NOT NULL,
    CONSTRAINT budget_blocks_pkey PRIMARY KEY (namespace, denial_hash)
);
COMMENT ON TABLE budget_blocks IS
    'Operations that no budget allows for a while, so that a person must decide. '
    'They were denied, revoked, or cancelled by a stop or a stricter policy. '
    'Consuming an approval for the operation ends the block';
COMMENT ON COLUMN budget_blocks.namespace IS 'The namespace';
COMMENT ON COLUMN budget_blocks.denial_hash IS 'As in denials';
COMMENT ON COLUMN budget_blocks.start_time IS
    'The time from which the block''s duration counts: the end of the cooldown, or the time of '
    'the revocation or cancellation. The block already applies before this time. '
    'It ends one budget window or 24 hours later, whichever is longer';

CREATE TABLE series (
    namespace   text COLLATE "C" NOT NULL,
    series_hash bytea NOT NULL,
    last_run    jsonb NOT NULL,
    run_time    timestamptz NOT NULL,
    CONSTRAINT series_pkey PRIMARY KEY (namespace, series_hash)
);
COMMENT ON TABLE series IS
    'The series in which an operation has run. '
    'Retention keeps them, but removes the title with its event';
COMMENT ON COLUMN series.namespace IS 'The namespace';
COMMENT ON COLUMN series.series_hash IS 'As in approvals';
COMMENT ON COLUMN series.last_run IS
    'The time, hash, title and result of the last operation that ran';
COMMENT ON COLUMN series.run_time IS 'The time in last_run';
CREATE INDEX series_titles_idx ON series (namespace, run_time)
    WHERE last_run ->> 'title' IS NOT NULL;
COMMENT ON INDEX series_titles_idx IS 'Finds the titles that retention removes';

CREATE TABLE first_requests (
    namespace     text COLLATE "C" NOT NULL,
    series_hash   bytea       NOT NULL,
    denial_hash   bytea       NOT NULL,
    request_time  timestamptz NOT NULL,
    request_hash  bytea       NOT NULL,
    preceding_run timestamptz,
    update_time   timestamptz NOT NULL,
    CONSTRAINT first_requests_pkey PRIMARY KEY (namespace, series_hash, denial_hash)
);
COMMENT ON TABLE first_requests IS
    'The operations of a series that were requested and have not run since. '
    'A new request inherits its staleness from here. '
    'The rows of namespace * are samples for the planner';
COMMENT ON COLUMN first_requests.namespace IS 'The namespace';
COMMENT ON COLUMN first_requests.series_hash IS 'As in approvals';
COMMENT ON COLUMN first_requests.denial_hash IS 'As in denials';
COMMENT ON COLUMN first_requests.request_time IS 'When the operation was first requested';
COMMENT ON COLUMN first_requests.request_hash IS 'The request_hash of the first request';
COMMENT ON COLUMN first_requests.preceding_run IS
    'Runs of the series after this time make the operation stale; null: any run does';
COMMENT ON COLUMN first_requests.update_time IS 'When a request for it was last made or closed';
