-- Retention. The service deletes events and approvals only through the function prune_log.

CREATE FUNCTION check_age(age_ms bigint) RETURNS void
    LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF age_ms < 86400000 THEN
        RAISE EXCEPTION 'events and approvals are kept for a day at least'
            USING ERRCODE = 'insufficient_privilege';
    END IF;
END
$$;
COMMENT ON FUNCTION check_age(bigint) IS
    'Stops a thief of the service''s password from deleting the last day';

CREATE FUNCTION tag(batch_id uuid) RETURNS bigint
    LANGUAGE sql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp
    AS $$ SELECT ('x' || left(replace(batch_id::text, '-', ''), 16))::bit(64)::bigint $$;
COMMENT ON FUNCTION tag(uuid) IS
    'The first eight bytes of a batch''s id. '
    'Cursors hold it, to recognise the event at their revision';

-- No name or text outlives its event, unless a decision still needs it. A row that another
-- transaction has locked is left for the next round.
CREATE FUNCTION prune_leftovers(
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
COMMENT ON FUNCTION prune_leftovers(text, bigint, timestamptz, timestamptz) IS
    'The part of prune_log that removes what has outlived its event. '
    'It takes the last deleted revision, the time, and the time before which events may be deleted';

-- Deletes old events up to the first one that belongs to an open approval or to a denial in its
-- cooldown. Writers do not wait for it: its lock on logs is FOR NO KEY UPDATE, which permits their
-- foreign key checks, and it does not delete an approval that is locked.
CREATE FUNCTION prune_log(namespace_ text, age_ms bigint, chunk integer)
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
COMMENT ON FUNCTION prune_log(text, bigint, integer) IS
    'Deletes at most a chunk of the events older than an age from the start of a log, '
    'each approval with its last event; returns how many events';

-- Once a workspace is deleted, only events about its approvals and stops can still mention it. So
-- its tombstone can go when retention has removed those events and the event of the deletion.
CREATE FUNCTION prune_workspaces(chunk integer) RETURNS bigint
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
COMMENT ON FUNCTION prune_workspaces(integer) IS
    'Deletes at most a chunk of the tombstones that no event, child or stop refers to; '
    'returns how many';
