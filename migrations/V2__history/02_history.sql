-- An approval can be used only in the history in which it was given. A promoted standby or a
-- restored dump may lack the commit that used it, so each of them counts as another history.

-- A crash changes none of these values. The timeline comes from the name of the WAL file, because
-- pg_control_checkpoint() keeps the old one until the first checkpoint after a promotion.
--
-- Managed services refuse some of these functions. For example, Aurora's pg_current_wal_lsn() fails
-- with object_not_in_prerequisite_state, as it does on any standby. Other errors are not caught.
CREATE FUNCTION current_history(
    OUT system_identifier bigint, OUT events_oid bigint, OUT timeline bigint
)
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    events_oid := to_regclass('approval_authority.events')::oid;
    BEGIN
        system_identifier := (pg_control_system()).system_identifier;
    EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function
        OR object_not_in_prerequisite_state THEN
        system_identifier := NULL;
    END;
    BEGIN
        timeline := ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint;
    EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function
        OR object_not_in_prerequisite_state THEN
        timeline := NULL;
    END;
END
$$;
COMMENT ON FUNCTION current_history() IS
    'Identifies the history that the database is in. A value that it does not reveal is null';

CREATE TABLE history (
    id                boolean NOT NULL DEFAULT true,
    system_identifier bigint,
    events_oid        bigint  NOT NULL,
    timeline          bigint,
    replay_cutoff     timestamptz,
    change_time       timestamptz,
    CONSTRAINT history_pkey PRIMARY KEY (id),
    CONSTRAINT history_one_row_check CHECK (id)
);
COMMENT ON TABLE history IS
    'The history in which the open approvals were requested. '
    'While current_history() differs, servers consume nothing, and cancel the open approvals';
COMMENT ON COLUMN history.system_identifier IS
    'Identifies the cluster; null: the database does not reveal it';
COMMENT ON COLUMN history.events_oid IS 'The OID of events, which changes when a dump is restored';
COMMENT ON COLUMN history.timeline IS
    'Changes when a standby is promoted; null: the database does not reveal it';
COMMENT ON COLUMN history.replay_cutoff IS
    'Calls that were allowed until this time belong to an earlier history, '
    'so their idempotency keys are not replayed; null: there was no earlier history';
COMMENT ON COLUMN history.change_time IS
    'When a server last found another history, for the alert; '
    'null: never, or `migrate --new-history` has run since';

INSERT INTO history (system_identifier, events_oid, timeline)
SELECT c.system_identifier, c.events_oid, c.timeline FROM current_history() AS c;

-- The check for open approvals and the update share a transaction, because another failover can
-- lose the cancellations that the caller has made. A damaged approval cannot be cancelled, and must
-- not keep every tenant down. The gate consumes only what it finds in open_approvals.
CREATE FUNCTION adopt_history(damaged_namespaces text[], damaged_ids uuid[]) RETURNS boolean
    LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    current_ record;
    time_ timestamptz;
    last_allowed timestamptz;
BEGIN
    SELECT c.system_identifier, c.events_oid, c.timeline INTO current_
    FROM approval_authority.current_history() AS c;
    PERFORM h.id FROM approval_authority.history AS h WHERE h.id FOR UPDATE;
    IF EXISTS (
        SELECT h.id FROM approval_authority.history AS h
        WHERE h.id AND (h.system_identifier, h.events_oid, h.timeline) IS NOT DISTINCT FROM
            (current_.system_identifier, current_.events_oid, current_.timeline)
    ) THEN
        RETURN false;
    END IF;

    DELETE FROM approval_authority.open_approvals AS o
    USING unnest(damaged_namespaces, damaged_ids) AS d (namespace, id)
    WHERE o.namespace = d.namespace AND o.approval_id = d.id AND o.namespace <> '*';
    IF EXISTS (
        SELECT o.approval_id FROM approval_authority.open_approvals AS o
        JOIN approval_authority.logs AS l ON l.namespace = o.namespace
    ) THEN
        RETURN false;
    END IF;

    -- The former primary's clock may have been ahead of this one.
    time_ := approval_authority.clock();
    SELECT max(allowed.time) INTO last_allowed FROM approval_authority.logs AS l
    CROSS JOIN LATERAL (
        (
            SELECT e.consume_time AS time FROM approval_authority.events AS e
            WHERE e.namespace = l.namespace AND e.type = 'CONSUMED'
                AND e.consume_time < time_ + approval_authority.max_future_offset()
            ORDER BY e.namespace DESC, e.consume_time DESC LIMIT 1
        )
        UNION ALL
        (
            SELECT u.use_time FROM approval_authority.budget_uses AS u
            WHERE u.namespace = l.namespace
                AND u.use_time < time_ + approval_authority.max_future_offset()
            ORDER BY u.namespace DESC, u.revision DESC LIMIT 1
        )
    ) AS allowed;

    INSERT INTO approval_authority.history
        (system_identifier, events_oid, timeline, replay_cutoff, change_time)
    VALUES (current_.system_identifier, current_.events_oid, current_.timeline,
        greatest(time_, last_allowed), time_)
    ON CONFLICT (id) DO UPDATE
    SET system_identifier = excluded.system_identifier, events_oid = excluded.events_oid,
        timeline = excluded.timeline, replay_cutoff = excluded.replay_cutoff,
        change_time = excluded.change_time;
    RETURN true;
END
$$;
COMMENT ON FUNCTION adopt_history(text[], uuid[]) IS
    'Records the current history, if it has changed and no approval is open except the damaged '
    'ones that the arguments name. Those can never be used. Returns whether it has recorded it';

CREATE FUNCTION adopt_timeline() RETURNS boolean
    LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE approval_authority.history AS h SET timeline = c.timeline
    FROM approval_authority.current_history() AS c
    WHERE h.id AND h.timeline IS DISTINCT FROM c.timeline
        AND (h.system_identifier, h.events_oid) IS NOT DISTINCT FROM
            (c.system_identifier, c.events_oid);
    RETURN FOUND;
END
$$;
COMMENT ON FUNCTION adopt_timeline() IS
    'Records the timeline of a promoted synchronous standby, which continues the same history. '
    'Returns whether the timeline has changed';

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (2, '0.1.0');
