-- Counts of the requests that proxies have checked.

CREATE TABLE request_groups (
    namespace     text COLLATE "C" NOT NULL,
    backend       text COLLATE "C" NOT NULL,
    key           bytea       NOT NULL,
    outcome       text        NOT NULL,
    rule          text,
    method        text        NOT NULL,
    route         text        NOT NULL,
    action        text        NOT NULL,
    target        text        NOT NULL,
    names         jsonb       NOT NULL,
    request_count bigint      NOT NULL
        CONSTRAINT request_groups_request_count_check CHECK (request_count > 0),
    first_time    timestamptz NOT NULL,
    last_time     timestamptz NOT NULL,
    CONSTRAINT request_groups_pkey PRIMARY KEY (namespace, backend, key)
);
-- For retention.
CREATE INDEX request_groups_last_time_idx ON request_groups (last_time);
COMMENT ON TABLE request_groups IS
    'Counts of the requests that proxies asked about, at most 1,000 groups for a backend. '
    'No decision depends on them';
COMMENT ON COLUMN request_groups.namespace IS 'The namespace of the backend';
COMMENT ON COLUMN request_groups.backend IS 'The name of the backend';
COMMENT ON COLUMN request_groups.key IS
    'SHA-256 of the next six columns, which can be too long for an index';
COMMENT ON COLUMN request_groups.outcome IS 'Such as allowed, held or would_refuse';
COMMENT ON COLUMN request_groups.rule IS 'The rule that refuses the requests, if one does';
COMMENT ON COLUMN request_groups.method IS
    'The HTTP method, or tools/call; empty if the group sums up others';
COMMENT ON COLUMN request_groups.route IS 'The route or tool that matched; empty if none did';
COMMENT ON COLUMN request_groups.action IS 'Its action; empty unless it is gated';
COMMENT ON COLUMN request_groups.target IS
    'The template of the path, or the name of the tool; often empty';
COMMENT ON COLUMN request_groups.names IS
    'Two lists: the names of the headers and of the query fields of a recent request';
COMMENT ON COLUMN request_groups.request_count IS
    'The requests from first_time to last_time, on all servers';
COMMENT ON COLUMN request_groups.first_time IS 'The first request, by the clock of its server';
COMMENT ON COLUMN request_groups.last_time IS 'The last request, by the clock of its server';
