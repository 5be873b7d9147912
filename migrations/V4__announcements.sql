-- What each chat and phone was told about each request, so that any server can correct it.

SET LOCAL search_path = approval_authority, pg_catalog, pg_temp;

-- It holds no text, and has no foreign key to approvals, which retention may delete earlier.
CREATE TABLE announcements (
    endpoint        text COLLATE "C" NOT NULL,
    namespace       text COLLATE "C" NOT NULL,
    approval_id     uuid        NOT NULL,
    revision        bigint      NOT NULL,
    stage           text        NOT NULL,
    end_time        timestamptz NOT NULL,
    shown_revision  bigint      NOT NULL,
    shown_stage     text        NOT NULL,
    posted_revision bigint      NOT NULL DEFAULT 0,
    recipient       text,
    channel         text,
    message_id      text,
    sequence_ids    uuid[]      NOT NULL,
    CONSTRAINT announcements_pkey PRIMARY KEY (endpoint, namespace, approval_id),
    CONSTRAINT announcements_endpoint_fkey FOREIGN KEY (endpoint)
        REFERENCES endpoints (name) ON DELETE CASCADE,
    CONSTRAINT announcements_message_check CHECK ((channel IS NULL) = (message_id IS NULL))
);
COMMENT ON TABLE announcements IS
    'The requests that an endpoint for people was told about. A row is written before its '
    'message is sent, because a message that seems to fail may still arrive';
COMMENT ON COLUMN announcements.endpoint IS 'The endpoint';
COMMENT ON COLUMN announcements.namespace IS 'The namespace';
COMMENT ON COLUMN announcements.approval_id IS 'The request';
COMMENT ON COLUMN announcements.revision IS 'The request''s latest event that the endpoint knows';
COMMENT ON COLUMN announcements.stage IS 'The result after that event, or else the state';
COMMENT ON COLUMN announcements.end_time IS
    'When the request ended, or will expire if it is open. The row is deleted 30 days later';
COMMENT ON COLUMN announcements.shown_revision IS
    'The last event that was sent, or that needed no message';
COMMENT ON COLUMN announcements.shown_stage IS 'The stage in the last message';
COMMENT ON COLUMN announcements.posted_revision IS
    'For the Slack app: the last event whose post Slack has accepted; 0: none';
COMMENT ON COLUMN announcements.recipient IS
    'For a direct message: the Slack user''s id; null: it went to a channel or a topic';
COMMENT ON COLUMN announcements.channel IS 'The Slack channel of message_id';
COMMENT ON COLUMN announcements.message_id IS
    'The Slack message that shows only this request, and is updated; null: there is none';
COMMENT ON COLUMN announcements.sequence_ids IS 'The ntfy notifications that include the request';

CREATE INDEX announcements_outdated_idx ON announcements (endpoint, approval_id)
    WHERE revision <> shown_revision;
COMMENT ON INDEX announcements_outdated_idx IS 'Finds the messages that may need a correction';
CREATE INDEX announcements_unfinished_idx ON announcements (endpoint, approval_id)
    WHERE stage IN ('PENDING', 'APPROVED', 'CONSUMED', 'UNKNOWN');
COMMENT ON INDEX announcements_unfinished_idx IS 'Finds the requests whose stage can still change';
CREATE INDEX announcements_pending_idx ON announcements (endpoint)
    WHERE stage = 'PENDING' AND sequence_ids <> '{}';
COMMENT ON INDEX announcements_pending_idx IS 'Finds the ntfy notifications that must stay';
CREATE INDEX announcements_direct_idx ON announcements (namespace, approval_id)
    WHERE recipient IS NOT NULL;
COMMENT ON INDEX announcements_direct_idx IS 'Finds the direct messages that an erasure deletes';
CREATE INDEX announcements_end_time_idx ON announcements (end_time);
COMMENT ON INDEX announcements_end_time_idx IS 'Finds the rows that are old enough to delete';

-- Statistics would keep a recipient after an erasure.
ALTER TABLE announcements
    ALTER COLUMN recipient SET STATISTICS 0,
    ALTER COLUMN channel SET STATISTICS 0,
    ALTER COLUMN message_id SET STATISTICS 0;

INSERT INTO schema_compatibility (migration, oldest_server) VALUES (4, '0.1.0');
