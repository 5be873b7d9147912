-- A stop keeps the names that it had when it was made. Older servers ignore the new column, and
-- leave it null. No event has a copy, so receipts keep their format.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

ALTER TABLE stops ADD COLUMN people jsonb;
COMMENT ON COLUMN stops.people IS
    'The entries of [[people]] that requester selected when the stop was made: a list of objects '
    'with name, principals and aliases. They stay stopped if the policy drops them; null: none';

-- Statistics would keep names after an erasure.
ALTER TABLE stops ALTER COLUMN people SET STATISTICS 0;

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (8, '0.1.0');
