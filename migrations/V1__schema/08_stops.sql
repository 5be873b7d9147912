-- Emergency stops, the aliases that they match, and the list of changes that servers poll.

CREATE TABLE stops (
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
    CONSTRAINT stops_log_fkey FOREIGN KEY (namespace) REFERENCES logs (namespace)
);
COMMENT ON TABLE stops IS
    'Emergency stops. An active stop refuses every operation that it applies to';
COMMENT ON COLUMN stops.namespace IS 'The namespace';
COMMENT ON COLUMN stops.id IS
    'The stop, in the events about it. '
    'The maximum UUID is the permanent stop of an erased namespace';
COMMENT ON COLUMN stops.workspace_id IS 'The workspace, with all below it; * stands for all';
COMMENT ON COLUMN stops.requester IS 'A principal, or a name in on_behalf_of; null: everybody';
COMMENT ON COLUMN stops.aliases IS
    'The keys under which the stop''s requester is looked up in used_aliases.name';
COMMENT ON COLUMN stops.reason IS 'Why operations were stopped';
COMMENT ON COLUMN stops.stopped_by IS 'The principal that has stopped them';
COMMENT ON COLUMN stops.stopped_by_alias IS
    'The name that the issuer of that principal vouches for; null: none';
COMMENT ON COLUMN stops.stop_time IS
    'When the stop began. '
    'Open approvals from before this time are cancelled, even if the stop is resumed before that '
    'is done';
COMMENT ON COLUMN stops.resume_time IS 'When it was resumed; null: it is active';
COMMENT ON COLUMN stops.is_swept IS
    'Whether all approvals that the stop cancels have been closed. '
    'A stop that is resumed and swept is over';
COMMENT ON COLUMN stops.is_merged IS
    'A moved workspace takes along the active stops that it would otherwise escape. '
    'True if there were too many, so that this one stop for everybody replaces them';
CREATE INDEX stops_resumed_idx ON stops (namespace, lower(workspace_id), stop_time)
    WHERE resume_time IS NOT NULL;
COMMENT ON INDEX stops_resumed_idx IS
    'Finds a workspace''s resumed stops since a call''s first attempt, which can forbid replaying '
    'its answer. Behind a proxy, a stop ignores the case of its workspace';
CREATE INDEX stops_effective_idx ON stops (namespace, stop_time, id)
    WHERE resume_time IS NULL OR NOT is_swept;
COMMENT ON INDEX stops_effective_idx IS
    'Finds the few stops that matter, in the order of their list';
CREATE INDEX stops_aliases_idx ON stops USING gin (aliases)
    WHERE resume_time IS NULL OR NOT is_swept;
COMMENT ON INDEX stops_aliases_idx IS 'Finds the stops that a new alias extends';

-- Without this guard, an attacker who has the service's password could resume without a trace.
CREATE FUNCTION check_stop() RETURNS trigger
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
COMMENT ON FUNCTION check_stop() IS
    'Checks that an event of the same transaction records a stop that begins or ends';
CREATE CONSTRAINT TRIGGER stops_changes AFTER INSERT OR UPDATE ON stops
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION check_stop();

CREATE TABLE used_aliases (
    name      text COLLATE "C" NOT NULL,
    principal text COLLATE "C" NOT NULL,
    CONSTRAINT used_aliases_pkey PRIMARY KEY (name, principal)
);
COMMENT ON TABLE used_aliases IS
    'The names that issuers have vouched for. '
    'They let a stop of a person''s name apply to their principal, even if a later token omits '
    'the name';
COMMENT ON COLUMN used_aliases.name IS
    'The name in lower case; or its part up to the @, for any domain';
COMMENT ON COLUMN used_aliases.principal IS 'The principal that has used it';

CREATE TABLE stop_changes (
    number    bigint NOT NULL,
    tag       uuid   NOT NULL DEFAULT gen_random_uuid(),
    namespace text COLLATE "C" NOT NULL,
    stop_id   uuid   NOT NULL,
    CONSTRAINT stop_changes_pkey PRIMARY KEY (number)
);
COMMENT ON TABLE stop_changes IS
    'The recent changes of stops and of the principals that they reach. '
    'Servers poll it to update their caches';
COMMENT ON COLUMN stop_changes.number IS 'Counts from 1 across all namespaces, in commit order';
COMMENT ON COLUMN stop_changes.tag IS
    'Random, because a number is used again if a failover loses its change';
COMMENT ON COLUMN stop_changes.namespace IS 'The namespace of the stop';
COMMENT ON COLUMN stop_changes.stop_id IS 'The stop';

-- The advisory lock puts stop_changes.number in commit order. All namespaces share it, so the
-- triggers are deferred: it is held only during COMMIT, where a frozen server cannot keep it. The
-- function enables bitmap scans, because the GIN index of aliases needs them and the service's
-- sessions disable them.
CREATE FUNCTION record_stop_change() RETURNS trigger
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
COMMENT ON FUNCTION record_stop_change() IS
    'Appends to stop_changes, and prunes it to about 10,000 rows';
CREATE CONSTRAINT TRIGGER stops_recorded AFTER INSERT OR UPDATE ON stops
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION record_stop_change();
CREATE CONSTRAINT TRIGGER used_aliases_recorded
    AFTER INSERT OR DELETE ON used_aliases
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION record_stop_change();
