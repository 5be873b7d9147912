-- Tombstones count towards the depth of a tree, and a team can have any number of them. With a
-- bound on the height of its subtree, a move has to read them only if it could make the tree too
-- deep.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

ALTER TABLE workspaces ADD COLUMN max_height smallint NOT NULL DEFAULT 1;
COMMENT ON COLUMN workspaces.max_height IS
    'The most levels that its subtree has ever had, including itself and tombstones';

-- A trigger, because servers of version 0.2.0 change the tree too. A tree has at most 100 levels,
-- and both walks stop soon after that, in case it has a cycle.
CREATE FUNCTION raise_heights() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ancestor text := NEW.parent_id;
    height integer := NEW.max_height;
BEGIN
    WHILE ancestor IS NOT NULL AND height <= 100 LOOP
        height := height + 1;
        -- Without a row, the ancestors are high enough already, and the loop ends.
        UPDATE approval_authority.workspaces AS w SET max_height = height
        WHERE w.namespace = NEW.namespace AND w.id = ancestor AND w.max_height < height
        RETURNING w.parent_id INTO ancestor;
    END LOOP;
    RETURN NULL;
END
$$;
COMMENT ON FUNCTION raise_heights() IS 'Raises max_height above a new or moved workspace';
CREATE TRIGGER workspaces_heights AFTER INSERT OR UPDATE OF parent_id ON workspaces
    FOR EACH ROW WHEN (NEW.parent_id IS NOT NULL) EXECUTE FUNCTION raise_heights();

-- The guard would keep an event for each row until the commit, and so block later migrations.
ALTER TABLE workspaces DISABLE TRIGGER workspaces_moves;
WITH RECURSIVE above (namespace, id, height) AS (
    SELECT w.namespace, w.parent_id, 2 FROM workspaces AS w WHERE w.parent_id IS NOT NULL
    UNION
    SELECT w.namespace, w.parent_id, a.height + 1 FROM above AS a
    JOIN workspaces AS w ON w.namespace = a.namespace AND w.id = a.id
    WHERE w.parent_id IS NOT NULL AND a.height <= 100
)
UPDATE workspaces AS w SET max_height = a.height
FROM (SELECT a.namespace, a.id, max(a.height) AS height FROM above AS a GROUP BY 1, 2) AS a
WHERE w.namespace = a.namespace AND w.id = a.id;
ALTER TABLE workspaces ENABLE TRIGGER workspaces_moves;

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (6, '0.1.0');
