-- Denials, which bind every requester until their cooldown ends or somebody lifts them.

CREATE TABLE denials (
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
COMMENT ON TABLE denials IS
    'One row for each denied approval. A trigger on approvals writes them, so the service can '
    'neither forget nor remove one. The rows of namespace * are samples for the planner';
COMMENT ON COLUMN denials.namespace IS 'The namespace';
COMMENT ON COLUMN denials.denial_hash IS 'The approval''s denial_hash, or else its request_hash';
COMMENT ON COLUMN denials.approval_id IS 'The approval that was denied';
COMMENT ON COLUMN denials.workspace_id IS 'As in approvals';
COMMENT ON COLUMN denials.action IS 'As in approvals';
COMMENT ON COLUMN denials.deny_time IS 'When it was denied';
COMMENT ON COLUMN denials.cooldown_end IS
    'Until then, requests with this hash are refused to everybody';
COMMENT ON COLUMN denials.kind IS
    'Whether it stands, was lifted, or only asked for a change. The gate does not read this';
CREATE INDEX denials_denial_hash_idx ON denials (namespace, denial_hash, cooldown_end);
COMMENT ON INDEX denials_denial_hash_idx IS 'Finds the denial of a request';
CREATE INDEX denials_operation_idx ON denials (kind, denial_hash, namespace, deny_time);
COMMENT ON INDEX denials_operation_idx IS 'Finds an operation''s last denial of each kind';
CREATE INDEX denials_action_idx ON denials (namespace, workspace_id, action, kind, deny_time);
COMMENT ON INDEX denials_action_idx IS 'Finds an action''s recent denials';

CREATE FUNCTION record_denial() RETURNS trigger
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
COMMENT ON FUNCTION record_denial() IS
    'Adds a denial to denials. Retention deletes it with its approval';
CREATE TRIGGER approvals_denied AFTER UPDATE ON approvals
    FOR EACH ROW WHEN (NEW.state = 'DENIED' AND OLD.state <> 'DENIED')
    EXECUTE FUNCTION record_denial();

CREATE FUNCTION lift_denial() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE approval_authority.denials AS d SET cooldown_end = NEW.cooldown_end, kind = 'LIFTED'
    WHERE d.namespace = NEW.namespace AND d.approval_id = NEW.id;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION lift_denial() IS 'Ends a cooldown in denials, too';
CREATE TRIGGER approvals_denial_lifted AFTER UPDATE ON approvals
    FOR EACH ROW WHEN (OLD.state = 'DENIED' AND NEW.cooldown_end <> OLD.cooldown_end)
    EXECUTE FUNCTION lift_denial();

CREATE TABLE lifted_denials (
    namespace   text COLLATE "C" NOT NULL,
    denial_hash bytea       NOT NULL,
    approval_id uuid        NOT NULL,
    lifted_by   text        NOT NULL,
    alias       text,
    end_time    timestamptz NOT NULL,
    -- If the clock steps back, a denial can be lifted again. Each lift has an earlier end_time.
    CONSTRAINT lifted_denials_pkey PRIMARY KEY (namespace, denial_hash, approval_id, end_time)
);
COMMENT ON TABLE lifted_denials IS
    'The denials that were lifted by another principal than the one that denied';
COMMENT ON COLUMN lifted_denials.namespace IS 'The namespace';
COMMENT ON COLUMN lifted_denials.denial_hash IS 'As in denials';
COMMENT ON COLUMN lifted_denials.approval_id IS 'The approval that was denied';
COMMENT ON COLUMN lifted_denials.lifted_by IS 'The principal that lifted it';
COMMENT ON COLUMN lifted_denials.alias IS 'The name that its issuer vouched for; null: none';
COMMENT ON COLUMN lifted_denials.end_time IS
    'When the cooldown would have ended. Until then, that person cannot self-approve the operation';
