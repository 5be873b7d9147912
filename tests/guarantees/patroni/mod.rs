//! Failovers of a PostgreSQL cluster that Patroni manages, while clients and subscribers are at
//! work. `make failover` runs them.

mod asynchronous;
mod cluster;
mod fault;
mod node;
mod run;
mod summary;
