-- The schema's first migration. Its parts run in the order of their names, in one transaction, and
-- have one checksum.
--
-- Until the first release, changes edit these files. After it, each change is a new file such as
-- V2__tickets.sql, with a reversal in revert/. Migrations are additive, so that servers of the
-- previous release keep working.
--
-- Indexed text uses the collation "C". Other collations can change their order with an operating
-- system update. Lookups would then miss rows, and a unique index would accept a duplicate.
--
-- This part has the clock, and the records of migrations and restores.

-- This applies to all parts. Function bodies still name the schema, because they run with a search
-- path of their own.
SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

-- Statements read the time only here, so that tests can replace the clock.
CREATE FUNCTION clock() RETURNS timestamptz
    LANGUAGE sql VOLATILE PARALLEL SAFE
    AS 'SELECT clock_timestamp()';
COMMENT ON FUNCTION clock() IS
    'The time. A transaction uses one reading, taken after it has its locks, for all its events';

CREATE FUNCTION max_future_offset() RETURNS interval
    LANGUAGE sql IMMUTABLE PARALLEL SAFE
    AS $$ SELECT interval '1 day' $$;
COMMENT ON FUNCTION max_future_offset() IS
    'How far the time of a row may be ahead of the clock before it counts as forged';

CREATE TABLE schema_compatibility (
    migration     integer NOT NULL,
    oldest_server text    NOT NULL,
    CONSTRAINT schema_compatibility_pkey PRIMARY KEY (migration),
    CONSTRAINT schema_compatibility_oldest_server_check
        CHECK (oldest_server ~ '^[0-9]+\.[0-9]+\.[0-9]+$')
);
COMMENT ON TABLE schema_compatibility IS
    'The oldest server that can run on the schema after each migration';
COMMENT ON COLUMN schema_compatibility.migration IS 'Number of the migration';
COMMENT ON COLUMN schema_compatibility.oldest_server IS 'Version; older servers refuse to start';

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (1, '0.1.0');

CREATE TABLE new_history (
    id         boolean NOT NULL DEFAULT true,
    begin_time timestamptz NOT NULL DEFAULT clock(),
    CONSTRAINT new_history_pkey PRIMARY KEY (id),
    CONSTRAINT new_history_one_row_check CHECK (id)
);
COMMENT ON TABLE new_history IS
    'Has a row while the recovery from lost commits or from a restore is unfinished. '
    'Until `restore` or `migrate --new-history` finishes it, servers refuse to start and to allow '
    'anything';
COMMENT ON COLUMN new_history.begin_time IS 'When the loss was found, or the command began';

CREATE TABLE restores (
    restore_time     timestamptz NOT NULL,
    revisions        jsonb   NOT NULL,
    budgets_released boolean NOT NULL DEFAULT false,
    CONSTRAINT restores_pkey PRIMARY KEY (restore_time)
);
COMMENT ON TABLE restores IS
    'One row for each recovery from a restore or from lost commits. '
    'The last events, budget uses and runs of series before it may be missing';
COMMENT ON COLUMN restores.restore_time IS 'As begin_time in new_history';
COMMENT ON COLUMN restores.revisions IS 'The last revision of each log in the backup, by namespace';
COMMENT ON COLUMN restores.budgets_released IS
    'Set by `migrate --release-budgets`. '
    'Otherwise each budget counts as used up for one window after the restore';
