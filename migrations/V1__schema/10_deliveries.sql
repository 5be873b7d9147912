-- Notification endpoints, and how far each has got in each log.

CREATE TABLE endpoints (
    name        text COLLATE "C" NOT NULL,
    holder      uuid        NOT NULL,
    lease_end   timestamptz NOT NULL,
    create_time timestamptz NOT NULL,
    CONSTRAINT endpoints_pkey PRIMARY KEY (name)
);
COMMENT ON TABLE endpoints IS
    'The receivers of notifications. One server at a time delivers to each';
COMMENT ON COLUMN endpoints.name IS 'As in the configuration';
COMMENT ON COLUMN endpoints.create_time IS
    'Its first lease. Older passkeys are not announced to it';
COMMENT ON COLUMN endpoints.holder IS 'The lease of the server that delivers';
COMMENT ON COLUMN endpoints.lease_end IS
    'When another server may take over. The holder moves it while it works';

CREATE TABLE endpoint_cursors (
    endpoint   text COLLATE "C" NOT NULL,
    namespace  text COLLATE "C" NOT NULL,
    revision   bigint NOT NULL,
    tag        bigint NOT NULL,
    failures   integer NOT NULL DEFAULT 0,
    retry_time timestamptz,
    event_time timestamptz,
    CONSTRAINT endpoint_cursors_retry_check
        CHECK (failures >= 0 AND (failures > 0) = (retry_time IS NOT NULL)),
    CONSTRAINT endpoint_cursors_pkey PRIMARY KEY (endpoint, namespace),
    CONSTRAINT endpoint_cursors_endpoint_fkey FOREIGN KEY (endpoint)
        REFERENCES endpoints (name) ON DELETE CASCADE
);
COMMENT ON TABLE endpoint_cursors IS 'The position of each endpoint in each log';
COMMENT ON COLUMN endpoint_cursors.endpoint IS 'The endpoint';
COMMENT ON COLUMN endpoint_cursors.namespace IS
    'The log. A row with * means that the endpoint follows all namespaces. '
    'For such an endpoint, a log without a row is newer than the * row, and is read from its '
    'beginning';
COMMENT ON COLUMN endpoint_cursors.revision IS 'The last revision delivered to the endpoint';
COMMENT ON COLUMN endpoint_cursors.tag IS 'Tag of that event; 0 before the first';
COMMENT ON COLUMN endpoint_cursors.failures IS
    'How often a webhook has failed to accept the next event';
COMMENT ON COLUMN endpoint_cursors.retry_time IS 'When that event is sent again';
COMMENT ON COLUMN endpoint_cursors.event_time IS
    'The time of that event, for the alert about late notifications';
CREATE INDEX endpoint_cursors_retry_time_idx
    ON endpoint_cursors (endpoint, retry_time) WHERE retry_time IS NOT NULL;
COMMENT ON INDEX endpoint_cursors_retry_time_idx IS 'Finds the retries that are due';
