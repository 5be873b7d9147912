//! Credentials: forged ones are refused, stolen ones can be stopped, and nobody reads them.

mod database_tls;
mod forged_changes;
mod forged_rows;
mod jwt;
mod lost_permissions;
mod printed_secrets;
mod stolen;
mod stolen_database_password;
mod tls;
