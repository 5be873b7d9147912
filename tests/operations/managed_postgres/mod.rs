//! A PostgreSQL that somebody else runs, as in `docs/guides/managed-postgresql.md`.

mod clock;
mod guide;
mod publications;
mod row_security;
mod setup;
