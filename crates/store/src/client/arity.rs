//! A write takes each column as one parameter: an array, or a plain value if there is one row.
//! Unpacking arrays would cost a tenth of the time that PostgreSQL needs for a single call.

use std::error::Error;

use bytes::BytesMut;
use tokio_postgres::types::{IsNull, Kind, ToSql, Type, to_sql_checked};

/// How many rows a statement takes.
#[derive(Clone, Copy)]
pub(crate) enum Arity {
    One,
    Many,
}

impl Arity {
    /// A list such as `$4::text, $5::integer`, or `unnest($4::text[]), unnest($5::integer[])`, if
    /// `first` is 4.
    ///
    /// This is for a select list. In `FROM`, PostgreSQL would first copy each array into a tuple
    /// store, which takes three times as long.
    pub(crate) fn select_list<'a>(
        self,
        first: usize,
        sql_types: impl Iterator<Item = &'a str>,
    ) -> String {
        let each = sql_types.zip(first..).map(|(sql_type, number)| match self {
            Self::One => format!("${number}::{sql_type}"),
            Self::Many => format!("unnest(${number}::{sql_type}[])"),
        });
        each.collect::<Vec<_>>().join(", ")
    }

    /// An expression for the number of rows, given a parameter that has a value for each.
    pub(crate) fn count(self, number: usize, sql_type: &str) -> String {
        match self {
            Self::One => "1".to_owned(),
            Self::Many => format!("cardinality(${number}::{sql_type}[])"),
        }
    }
}

/// A column's values, for a statement of either [`Arity`]. A statement for one row takes no value
/// as null, as `unnest` does, and refuses several.
#[derive(Debug)]
pub(crate) struct ColumnValues<T>(pub(crate) Vec<T>);

impl<T: ToSql> ToSql for ColumnValues<T> {
    fn to_sql(
        &self,
        ty: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Send + Sync>> {
        match (ty.kind(), self.0.as_slice()) {
            (Kind::Array(_), values) => values.to_sql(ty, out),
            (_, []) => Ok(IsNull::Yes),
            (_, [value]) => value.to_sql(ty, out),
            _ => Err("several rows for a statement that takes one".into()),
        }
    }

    fn accepts(ty: &Type) -> bool {
        match ty.kind() {
            Kind::Array(element) => T::accepts(element),
            _ => T::accepts(ty),
        }
    }

    to_sql_checked!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_for_one_row_never_drops_a_second() {
        let encode = |values: Vec<i32>| {
            let mut out = BytesMut::new();
            let is_null = ColumnValues(values).to_sql_checked(&Type::INT4, &mut out).ok()?;
            Some(matches!(is_null, IsNull::No).then(|| out.to_vec()))
        };

        assert_eq!(encode(vec![]), Some(None));
        assert_eq!(encode(vec![7]), Some(Some(vec![0, 0, 0, 7])));
        assert_eq!(encode(vec![7, 8]), None);
    }
}
