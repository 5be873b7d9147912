-- A dump is usually recognised by the new OID of events. But a new cluster assigns the same OIDs
-- whenever it loads the same schema, so the second restore of an installation can repeat the OID.
-- pg_upgrade keeps the OID too, but copies the files, whereas a dump writes every row again.
-- So does pg_repack, which is why servers compare the writer only in another cluster.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

ALTER TABLE history ADD COLUMN writer xid;
COMMENT ON COLUMN history.writer IS
    'The transaction that last wrote this row. Its xmin differs once a dump has been loaded';

-- A dump creates the trigger only after it has loaded the row.
CREATE FUNCTION record_history_writer() RETURNS trigger
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    NEW.writer := pg_current_xact_id()::xid;
    RETURN NEW;
END
$$;
COMMENT ON FUNCTION record_history_writer() IS 'Sets history.writer';
CREATE TRIGGER history_writer BEFORE INSERT OR UPDATE ON history
    FOR EACH ROW EXECUTE FUNCTION record_history_writer();

-- A row from another cluster may have come with a dump, so it stays without a writer.
UPDATE history AS h SET id = h.id FROM current_history() AS c
WHERE h.system_identifier IS NOT DISTINCT FROM c.system_identifier;

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (5, '0.1.0');
