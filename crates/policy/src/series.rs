//! `series_key` and `series`: which operations are in one
//! [series](approval_core::approval::series).

use approval_api::{
    digest::{Context, RequestHash},
    names::Action,
};
use approval_core::approval::{Operation, series::SeriesHash};
use serde_json::Value;

use super::{Rule, case::context_fields};

impl Rule {
    /// The name of an action's series, which defaults to that of the action.
    pub(super) fn series_name<'a>(&'a self, action: &'a Action) -> &'a Action {
        self.series.as_ref().unwrap_or(action)
    }

    /// The request hash that the operation would have with the name of the series as its action,
    /// and only the fields in `series_key` as its context.
    pub(super) fn series_hash(&self, operation: &Operation) -> Option<SeriesHash> {
        let paths = self.series_key.as_ref()?;
        let context = Value::Object(context_fields(operation));
        let fields = paths.iter().map(|path| {
            let at_path = path.split('.').try_fold(&context, |value, step| value.get(step));
            (path.clone(), at_path.or(context.get(path)).cloned().unwrap_or_default())
        });

        // Paths can overlap, so together they may exceed the size limit of a context.
        let part = Value::Object(fields.collect());
        let part = Context::from_canonical(&approval_api::digest::canonical(&part).ok()?);
        let hash =
            RequestHash::of(&operation.workspace_id, self.series_name(&operation.action), &part);
        Some(SeriesHash::new(*hash.as_bytes()))
    }
}
