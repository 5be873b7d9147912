//! Guesses whether a path is harmless enough to suggest an `allow` route for it.

use approval_routes::advice::words;

/// Words of paths on which the body chooses the operation.
const DISPATCHER_WORDS: &str = "graphql gql rpc jsonrpc xmlrpc mcp batch bulk sql exec execute \
                                eval command";

/// Whether an `allow` route for a path's template can be suggested, or why not.
pub(super) fn check_is_harmless(method: &str, target: &str) -> Result<(), &'static str> {
    let words = words::split(target);
    // An extension, as in `{id}.json`, does not name the operation.
    let last = target.rsplit('/').next().unwrap_or_default();
    let ends_in_field = last.ends_with('}') || last.contains("}.");
    if method == "DELETE" || words::is_destructive(&words) {
        Err("It sounds destructive.")
    } else if target == "/" || words.iter().any(|word| words::is_in(DISPATCHER_WORDS, word)) {
        Err("This path may carry any operation.")
    } else if ends_in_field || target.contains('%') {
        // `POST /logs/{id}` would also allow `POST /logs/_delete_by_query`.
        Err("A route with this field could also match other operations.")
    } else {
        Ok(())
    }
}
