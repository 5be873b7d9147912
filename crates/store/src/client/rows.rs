//! Helpers for reading rows and building parameters.

use std::{fmt::Display, time::Duration};

use approval_core::approval::ApprovalKey;
use jiff::SignedDuration;
use tokio_postgres::{Row, types::FromSql};
use uuid::Uuid;

use crate::StoreError;

/// Converts a number for a `LIMIT` clause.
pub(crate) fn sql_limit(limit: usize) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX)
}

/// The columns of a row, from left to right.
pub(crate) struct Columns<'a> {
    row: &'a Row,
    at: usize,
}

impl<'a> Columns<'a> {
    /// Begins with the first column.
    pub(crate) fn of(row: &'a Row) -> Self {
        Self { row, at: 0 }
    }

    /// Begins after some columns.
    pub(crate) fn after(row: &'a Row, read: usize) -> Self {
        Self { row, at: read }
    }

    pub(crate) fn next<T: FromSql<'a>>(&mut self) -> Result<T, StoreError> {
        let value = self.row.try_get(self.at).map_err(StoreError::corrupt)?;
        self.at += 1;
        Ok(value)
    }

    /// The next column as a name.
    pub(crate) fn name<T, E: Display>(
        &mut self,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Result<T, StoreError> {
        parse(self.next()?).map_err(StoreError::corrupt)
    }

    /// The next column as a name, or `None` if it is null.
    pub(crate) fn optional_name<T, E: Display>(
        &mut self,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Result<Option<T>, StoreError> {
        let text: Option<&str> = self.next()?;
        text.map(parse).transpose().map_err(StoreError::corrupt)
    }

    /// The next column as a number that is not negative.
    pub(crate) fn count(&mut self) -> Result<u32, StoreError> {
        let count: i32 = self.next()?;
        u32::try_from(count).map_err(StoreError::corrupt)
    }
}

/// The namespaces and ids of some approvals, as two parameters.
pub(crate) fn parts<'a>(
    keys: impl IntoIterator<Item = &'a ApprovalKey>,
) -> (Vec<&'a str>, Vec<Uuid>) {
    keys.into_iter().map(|(namespace, id)| (namespace.as_str(), *id)).unzip()
}

/// One column of some rows, as a parameter for `unnest`.
pub(crate) fn column<'a, R, T>(rows: &'a [R], value: impl Fn(&'a R) -> T) -> Vec<T> {
    rows.iter().map(value).collect()
}

pub(crate) fn milliseconds(duration: SignedDuration) -> i64 {
    // Policies allow a year at most.
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// For `$1 * interval '1 millisecond'`.
pub(crate) fn interval_milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Converts a 1-based SQL ordinal to an index into a list of this length.
pub(crate) fn ordinal_to_index(ordinal: i64, length: usize) -> Result<usize, StoreError> {
    match usize::try_from(ordinal) {
        Ok(ordinal) if (1..=length).contains(&ordinal) => Ok(ordinal - 1),
        _ => Err(StoreError::corrupt(format!("ordinal {ordinal}"))),
    }
}
