//! Limits the size of a read that several commands share. One of them can need several large
//! approvals, or a part of thousands.

use std::{pin::pin, sync::atomic::Ordering};

use futures_util::{TryStreamExt, future::BoxFuture};
use tokio_postgres::{Row, types::ToSql};

use crate::{Lease, StoreError};

/// About as much as a full batch needs if all its contexts have the maximum size.
const MAX_SHARED_BYTES: usize = 8 * 1024 * 1024;

/// The maximum size of a statement's rows, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct ReadLimit(usize);

impl ReadLimit {
    pub(crate) const NONE: Self = Self(usize::MAX);

    /// A single command has no limit, because its read cannot be split.
    pub(crate) fn for_commands(count: usize) -> Self {
        if count > 1 { Self(MAX_SHARED_BYTES) } else { Self::NONE }
    }
}

impl Lease {
    /// Like [`Self::rows`], but fails with [`StoreError::TooLarge`] if the rows exceed the limit.
    /// It reads them to the end without keeping them, so that the connection stays usable.
    pub(crate) fn rows_within<'a>(
        &'a self,
        ReadLimit(max_bytes): ReadLimit,
        statement: &'a str,
        parameters: &'a [&(dyn ToSql + Sync)],
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        // Boxed for the same reason as `Store::checkout`.
        Box::pin(async move {
            let statement = self.read_step(pin!(self.prepare_cached(statement))).await?;
            self.sent_reads.fetch_add(1, Ordering::Relaxed);

            let query = pin!(async {
                let stream = self.query_raw(&statement, parameters.iter().copied()).await?;
                let mut stream = pin!(stream);
                let mut rows = Vec::new();
                let mut bytes = 0;
                while let Some(row) = stream.try_next().await? {
                    bytes += row.raw_size_bytes();
                    if bytes <= max_bytes {
                        rows.push(row);
                    }
                }
                Ok::<_, StoreError>((rows, bytes))
            });
            let (rows, bytes) = self.read_step(query).await?;

            if bytes <= max_bytes { Ok(rows) } else { Err(StoreError::TooLarge) }
        })
    }
}
