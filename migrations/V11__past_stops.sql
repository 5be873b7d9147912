-- Resumed stops are listed, newest first. The index has no names, so an erasure need not rewrite it.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

-- The condition means IS NOT NULL. Written this way, it keeps the planner from choosing this index
-- over stops_resumed_idx, which it could do while the table is empty.
CREATE INDEX stops_past_idx ON stops (namespace, resume_time, id) WHERE resume_time > '-infinity';
COMMENT ON INDEX stops_past_idx IS 'Finds the resumed stops, in the order of their list';

-- prune_leftovers is older than the column people, and would leave its names behind.
CREATE FUNCTION erase_stopped_people() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    NEW.people := NULL;
    RETURN NEW;
END
$$;
COMMENT ON FUNCTION erase_stopped_people() IS
    'Removes the people of a stop whose other names retention removes';
CREATE TRIGGER stops_erased BEFORE UPDATE OF stopped_by ON stops
    FOR EACH ROW WHEN (NEW.stopped_by = 'erased:erased') EXECUTE FUNCTION erase_stopped_people();

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (11, '0.1.0');
