//! Once: one approval allows one operation, despite crashes, races and retries.

mod changed_history;
mod identical_calls;
mod locked_rows;
mod lost_responses;
mod pauses;
mod races;
mod restored_backups;
mod restored_dumps;
mod shared_batches;
mod write_order;
