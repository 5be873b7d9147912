-- The product's own database.
PRAGMA journal_mode = WAL;

CREATE TABLE tenants (
    id  TEXT PRIMARY KEY,
    tag TEXT  -- single-user, small-team, or NULL for the strictest terms
);

CREATE TABLE users (
    id       TEXT PRIMARY KEY,
    tenant   TEXT NOT NULL,
    name     TEXT NOT NULL,
    is_owner INTEGER NOT NULL,
    leads    TEXT,
    UNIQUE (tenant, name)
);

CREATE TABLE workspaces (
    tenant     TEXT NOT NULL,
    id         TEXT NOT NULL,
    parent_id  TEXT,
    name       TEXT NOT NULL,
    is_running INTEGER NOT NULL DEFAULT 1,
    PRIMARY KEY (tenant, id)
);

-- The changes that the authority has not confirmed yet.
CREATE TABLE tree_changes (
    id           INTEGER PRIMARY KEY,
    tenant       TEXT NOT NULL,
    workspace_id TEXT NOT NULL,
    is_deletion  INTEGER NOT NULL DEFAULT 0,
    parent_id    TEXT,
    name         TEXT,
    tag          TEXT
);

CREATE TABLE secrets (
    tenant       TEXT NOT NULL,
    workspace_id TEXT NOT NULL,
    name         TEXT NOT NULL,
    value        TEXT NOT NULL,
    PRIMARY KEY (tenant, workspace_id, name),
    FOREIGN KEY (tenant, workspace_id) REFERENCES workspaces ON DELETE CASCADE
);

CREATE TABLE jobs (
    id              TEXT PRIMARY KEY,                -- the id of its first approval
    approval_id     TEXT NOT NULL,                   -- changes if the job asks again
    idempotency_key TEXT NOT NULL,
    has_tried       INTEGER NOT NULL DEFAULT 0,      -- whether a worker may have used the approval
    tenant          TEXT NOT NULL,
    user_id         TEXT NOT NULL,
    request_hash    TEXT NOT NULL,
    operation       TEXT NOT NULL,                   -- as JSON
    secret_value    TEXT,                            -- the authority gets only its digest
    state           TEXT NOT NULL DEFAULT 'queued',  -- queued, done, failed or unknown
    result          TEXT,                            -- only for its user, because it can be a token
    error           TEXT,
    blocked_reason  TEXT,                            -- why nobody can approve it
    create_time     INTEGER NOT NULL DEFAULT (strftime('%s')),
    finish_time     TEXT,
    is_reported     INTEGER NOT NULL DEFAULT 0
);
