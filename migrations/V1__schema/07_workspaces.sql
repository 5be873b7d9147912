-- The tree of workspaces, and its guard against an attacker who has the service's password.

CREATE TABLE workspaces (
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
        REFERENCES workspaces (namespace, id),
    CONSTRAINT workspaces_id_length_check CHECK (octet_length(id) BETWEEN 1 AND 512),
    CONSTRAINT workspaces_parent_id_check CHECK (parent_id <> id),
    CONSTRAINT workspaces_display_name_length_check CHECK (char_length(display_name) <= 200)
);
COMMENT ON TABLE workspaces IS
    'The trees of workspaces, along which approvals escalate. '
    'The rows of namespace * are samples for the planner';
COMMENT ON COLUMN workspaces.namespace IS 'The namespace';
COMMENT ON COLUMN workspaces.id IS 'The workspace';
COMMENT ON COLUMN workspaces.parent_id IS 'Its parent in the same namespace; null for a root';
COMMENT ON COLUMN workspaces.display_name IS 'Its name for people';
COMMENT ON COLUMN workspaces.tags IS
    'Its own tags, sorted. Conditions also read those of its ancestors';
COMMENT ON COLUMN workspaces.is_deleted IS
    'A tombstone keeps its place for roles and events, but takes no requests or children';
COMMENT ON COLUMN workspaces.replay_cutoff IS
    'A call that was allowed at or before this time is not allowed again when it is retried. '
    'Set when a deleted workspace is created again, or to the start of a resumed stop when the '
    'workspace moves out of that stop''s subtree';
COMMENT ON COLUMN workspaces.revision IS 'Its last event; 0: none';

CREATE INDEX workspaces_parent_idx ON workspaces (namespace, parent_id, is_deleted);
COMMENT ON INDEX workspaces_parent_idx IS
    'Finds the children of a workspace, with or without tombstones';
CREATE INDEX workspaces_live_idx ON workspaces (namespace, id)
    WHERE NOT is_deleted;
COMMENT ON INDEX workspaces_live_idx IS 'Lists a namespace without reading its tombstones';
CREATE INDEX workspaces_restricted_idx ON workspaces (namespace, id)
    WHERE is_deleted OR replay_cutoff IS NOT NULL;
COMMENT ON INDEX workspaces_restricted_idx IS
    'Finds the few workspaces that refuse requests or replays, for every call to the gate';
CREATE INDEX workspaces_tombstones_idx ON workspaces (namespace, revision)
    WHERE is_deleted;
COMMENT ON INDEX workspaces_tombstones_idx IS 'Finds the tombstones that retention may remove';

-- The tree determines who may decide, so each change of it must have an event of its own. A new
-- display_name or a later replay_cutoff needs no event, because neither allows anything.
CREATE FUNCTION check_workspace() RETURNS trigger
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
COMMENT ON FUNCTION check_workspace() IS
    'Checks that a new event records the change of a workspace';
CREATE CONSTRAINT TRIGGER workspaces_moves AFTER INSERT OR UPDATE ON workspaces
    DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION check_workspace();
