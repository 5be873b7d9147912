//! Once: one approval lets one operation through, whatever crashes, races or is retried.

mod identical_calls;
mod locked_rows;
mod lost_responses;
mod pauses;
mod races;
mod restored_backups;
mod shared_batches;
mod write_order;
