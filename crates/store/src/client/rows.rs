//! Helpers for reading rows and building parameters.

use std::{cell::Cell, fmt::Display, time::Duration};

use approval_core::approval::ApprovalKey;
use jiff::SignedDuration;
use serde::Deserialize;
use tokio_postgres::{
    Column, Row,
    types::{FromSql, Json, ToSql},
};
use uuid::Uuid;

use super::arity::ColumnValues;
use crate::StoreError;

/// Converts a number for a `LIMIT` clause.
pub(crate) fn sql_limit(limit: usize) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX)
}

/// Reads the columns of a row by name. A missing column or an unexpected value is a
/// [`StoreError::Internal`].
///
/// [`Row::try_get`] searches from the first column each time, which is quadratic for a wide row.
/// This searches from the last match, so reading in the statement's order takes one comparison per
/// column. Any other order gives the same values.
pub(crate) struct Columns<'a> {
    row: &'a Row,
    search_start: Cell<usize>,
}

impl<'a> Columns<'a> {
    pub(crate) fn of(row: &'a Row) -> Self {
        // Two columns of the same name would make a lookup ambiguous. Statements are constant, so a
        // debug assertion is enough: it fails in any test that runs the statement.
        debug_assert_eq!(duplicate_name(row), None, "two columns have the same name");
        Self { row, search_start: Cell::new(0) }
    }

    pub(crate) fn get<T: FromSql<'a>>(&self, name: &str) -> Result<T, StoreError> {
        let value = self.row.try_get(self.index(name)?);
        value.map_err(|_| StoreError::corrupt(format!("cannot read the column {name}")))
    }

    pub(crate) fn parse<T, E: Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Result<T, StoreError> {
        parse(self.get(name)?).map_err(StoreError::corrupt)
    }

    pub(crate) fn parse_optional<T, E: Display>(
        &self,
        name: &str,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Result<Option<T>, StoreError> {
        let text: Option<&str> = self.get(name)?;
        text.map(parse).transpose().map_err(StoreError::corrupt)
    }

    pub(crate) fn optional_json<T: Deserialize<'a>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, StoreError> {
        Ok(self.get::<Option<Json<T>>>(name)?.map(|Json(value)| value))
    }

    /// An `integer` that must not be negative.
    pub(crate) fn count(&self, name: &str) -> Result<u32, StoreError> {
        u32::try_from(self.get::<i32>(name)?).map_err(StoreError::corrupt)
    }

    fn index(&self, name: &str) -> Result<usize, StoreError> {
        let columns = self.row.columns();
        let start = self.search_start.get();
        let index = (start..columns.len())
            .chain(0..start)
            .find(|&index| columns[index].name() == name)
            .ok_or_else(|| StoreError::Internal(format!("a statement has no column {name}")))?;
        self.search_start.set(index + 1);
        Ok(index)
    }
}

fn duplicate_name(row: &Row) -> Option<&str> {
    let mut names = column(row.columns(), Column::name);
    names.sort_unstable();
    names.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0])
}

/// The namespaces and ids of some approvals, as two parameters.
pub(crate) fn namespaces_and_ids<'a>(
    keys: impl IntoIterator<Item = &'a ApprovalKey>,
) -> (Vec<&'a str>, Vec<Uuid>) {
    keys.into_iter().map(|(namespace, id)| (namespace.as_str(), *id)).unzip()
}

/// Collects one value from each item of `rows`, usually as an array parameter for `unnest`.
pub(crate) fn column<'a, R, T>(rows: &'a [R], value: impl Fn(&'a R) -> T) -> Vec<T> {
    rows.iter().map(value).collect()
}

/// Like [`column()`], without the nulls at the end. `unnest` pads it to the length of the other
/// columns.
pub(crate) fn sparse_column<'a, R, T>(
    rows: &'a [R],
    value: impl Fn(&'a R) -> Option<T>,
) -> Vec<Option<T>> {
    let length = rows.iter().rposition(|row| value(row).is_some()).map_or(0, |last| last + 1);
    column(&rows[..length], value)
}

/// A column of any type.
pub(crate) type Array<'a> = Box<dyn ToSql + Send + Sync + 'a>;

/// Like [`column()`], for a list of columns with different types.
pub(crate) fn array<'a, 'r, R, T: ToSql + Send + Sync + 'a>(
    rows: &'r [R],
    value: impl Fn(&'r R) -> T,
) -> Array<'a> {
    Box::new(ColumnValues(column(rows, value)))
}

pub(crate) fn parameters<'a>(arrays: &'a [Array<'_>]) -> Vec<&'a (dyn ToSql + Sync)> {
    column(arrays, |array| &**array as _)
}

pub(crate) fn milliseconds(duration: SignedDuration) -> i64 {
    // Policies allow a year at most.
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// The parameter for `$1 * interval '1 millisecond'`.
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
