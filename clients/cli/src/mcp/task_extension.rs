//! How clients and servers declare MCP's extension for tasks.

use approval_api::json;
use serde_json::value::RawValue;

use super::json_fields::{child, fields_of, with_field};

pub(super) const EXTENSION: &str = "io.modelcontextprotocol/tasks";

const CAPABILITIES_KEY: &str = "io.modelcontextprotocol/clientCapabilities";

/// Whether the `_meta` of a request declares the extension.
pub(super) fn is_declared(meta: &RawValue) -> bool {
    json::members(meta)
        .and_then(|meta| child(&meta, CAPABILITIES_KEY))
        .and_then(|capabilities| child(&capabilities, "extensions"))
        .is_some_and(|extensions| child(&extensions, EXTENSION).is_some())
}

/// The response to `server/discover` with the extension. `None` if it needs no change.
pub(super) fn advertise(line: &[u8]) -> Option<String> {
    let response = fields_of(line)?;
    let result = child(&response, "result")?;
    let capabilities = child(&result, "capabilities")?;
    let extensions = child(&capabilities, "extensions").unwrap_or_default();
    if child(&extensions, EXTENSION).is_some() {
        return None;
    }

    let extensions = with_field(extensions, EXTENSION, "{}".to_owned());
    let capabilities = with_field(capabilities, "extensions", extensions);
    Some(with_field(response, "result", with_field(result, "capabilities", capabilities)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn extension_is_added_beside_those_of_the_server() {
        let line =
            br#"{"id":1,"result":{"ttlMs":5,"capabilities":{"tools":{},"extensions":{"a":{}}}}}"#;

        let amended = advertise(line).unwrap();

        let capabilities = json!({ "tools": {}, "extensions": { "a": {}, EXTENSION: {} } });
        let expected = json!({ "id": 1, "result": { "ttlMs": 5, "capabilities": capabilities } });
        assert_eq!(serde_json::from_str::<Value>(&amended).unwrap(), expected);
        assert_eq!(advertise(amended.as_bytes()), None);
        assert_eq!(advertise(br#"{"id":1,"error":{"code":-32601}}"#), None);
    }
}
