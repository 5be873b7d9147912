//! The values that an approval covers, and those that approvers see.

use std::ops::Range;

use approval_api::json;
use approval_secrets::{
    Encoding, FieldRules, Hidden, JsonString, ParseLine, hideable, in_form, in_json, in_part,
    is_switch,
    names::{Place, is_secret},
    replace,
};
use aws_lc_rs::hmac;
use serde_json::{Map, Value, value::RawValue};

use super::{
    credentials,
    secrets::{is_exempt_field, is_in_pair, is_secret_field},
    volatile::is_volatile_header,
};
use crate::{
    HEADER_SEPARATOR, original_header,
    read::{
        form_fields::{is_same_field, matches_pattern, pairs},
        multipart::Multipart,
    },
};

/// Length in bytes of the hash that replaces a hidden value. It is keyed, so values cannot be
/// guessed from it.
const HIDDEN_HASH_BYTES: usize = 16;

/// The prefix of a hidden value's hash.
const HIDDEN_PREFIX: &str = "hidden ";

/// Strips the hashes of hidden values from a string.
pub fn without_hidden_values(text: &str) -> String {
    let mut parts = text.split(HIDDEN_PREFIX);
    let mut visible = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_at_checked(2 * HIDDEN_HASH_BYTES) {
            Some((hash, rest)) if hash.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                visible.extend([" ", rest]);
            }
            _ => visible.extend([HIDDEN_PREFIX, part]),
        }
    }
    visible
}

/// The places in a text that look like a hidden value.
fn placeholders(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(HIDDEN_PREFIX).filter_map(|(start, _)| {
        let end = start + HIDDEN_PREFIX.len() + 2 * HIDDEN_HASH_BYTES;
        let hash = text.get(start + HIDDEN_PREFIX.len()..end)?;
        hash.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(start..end)
    })
}

/// Whether one of the paths matches a header, or the header of which it is a copy.
fn lists_header(paths: &[Vec<String>], name: &str) -> bool {
    paths.iter().any(|names| {
        matches_pattern(&names[0], name) || matches_pattern(&names[0], original_header(name))
    })
}

/// Renders one part of a request, such as the query, for the approval's context.
///
/// Values are covered and shown, with two kinds of exception. An *ignored* value is left out, so it
/// may change after the approval. A *hidden* value is replaced by its keyed hash, so approvers
/// cannot read it, but it cannot change.
pub(crate) struct Covered<'a> {
    /// The paths of values that the approval does not cover.
    pub(crate) ignored: Vec<Vec<String>>,
    /// The paths of hidden values.
    pub(crate) hidden: Vec<Vec<String>>,
    /// The values that are hidden because of their names.
    pub(crate) secrets: FieldRules<'a>,
    /// Finds the secrets in a field that holds a shell line.
    pub(crate) parse_line: Box<ParseLine>,
    /// The HMAC key for hidden values.
    pub(crate) key: Option<&'a hmac::Key>,
}

impl Covered<'_> {
    /// Whether the route neither ignores nor hides anything.
    pub(crate) fn has_no_exceptions(&self) -> bool {
        self.ignored.is_empty() && self.hidden.is_empty()
    }

    /// The placeholder for a hidden value.
    pub(crate) fn hide(&self, value: impl AsRef<[u8]>) -> Result<String, String> {
        let key = self.key.ok_or("has a value to hide, but proxy.redaction_key_file is not set")?;
        let hash = hex::encode(&hmac::sign(key, value.as_ref()).as_ref()[..HIDDEN_HASH_BYTES]);
        Ok(format!("{HIDDEN_PREFIX}{hash}"))
    }

    /// Hides the secrets within a text. The rest stays visible, or a sender could conceal any value
    /// from approvers by appending a token to it.
    ///
    /// Text that looks like a hidden value is hidden too. Otherwise it would match the approval of
    /// a request that had the real secret in that place.
    pub(crate) fn hide_within(&self, text: &str, encoding: Encoding) -> Result<String, String> {
        self.hide_parts(text, hideable(text, encoding))
    }

    fn hide_parts(&self, text: &str, secrets: Vec<Range<usize>>) -> Result<String, String> {
        let mut shown = String::new();
        let mut position = 0;
        for secret in secrets {
            shown += &self.hide_imitations(&text[position..secret.start])?;
            position = secret.end;
            shown += &self.hide(&text[secret])?;
        }
        Ok(shown + &self.hide_imitations(&text[position..])?)
    }

    fn hide_imitations(&self, text: &str) -> Result<String, String> {
        replace(text, placeholders(text), |imitation| self.hide(imitation))
    }

    /// Like [`Self::hide_within`], for a header or a part of the target, where no client has a
    /// reason to send a hidden value.
    fn hide_in_head(&self, value: &str) -> Result<String, String> {
        check_no_imitation(value)?;
        self.hide_within(value, Encoding::Percent)
    }

    /// A path. `read` has the values of the path's fields that the route reads, which stay visible.
    pub(crate) fn path(&self, path: &str, read: &[&str]) -> Result<String, String> {
        let mut secrets = hideable(path, Encoding::Percent);
        secrets.retain(|secret| !read.iter().any(|value| value.contains(&path[secret.clone()])));
        check_no_imitation(path)
            .and_then(|()| replace(path, secrets, |secret| self.hide(secret)))
            .map_err(|why| format!("{why}: the path"))
    }

    /// The headers that an approval covers. `user_header` is never hidden, because approvers see
    /// the user's name anyway. A repeated header becomes a list, because some backends read only
    /// its first or last value.
    pub(crate) fn headers(
        &self,
        headers: &[(&str, &str)],
        user_header: Option<&str>,
    ) -> Result<Map<String, Value>, String> {
        let mut shown = Map::new();
        for &(name, value) in headers {
            let is_ignored = name.starts_with(':')
                || is_volatile_header(name)
                || lists_header(&self.ignored, name);
            if !is_ignored || lists_header(&self.hidden, name) {
                shown.insert(name.to_owned(), self.header(name, value, user_header)?);
            }
        }
        Ok(shown)
    }

    /// The value of a covered header, as approvers see it.
    fn header(&self, name: &str, value: &str, user_header: Option<&str>) -> Result<Value, String> {
        let is_secret = is_secret(Place::Header, name) && !is_switch(value);
        let is_user = user_header == Some(name);
        let is_hidden = !is_user && (is_secret || lists_header(&self.hidden, name));
        if !is_hidden && value.contains(char::REPLACEMENT_CHARACTER) {
            return Err(format!("has a header {name} that is not UTF-8"));
        }

        let show = |value: &str| {
            if is_hidden {
                self.hide(value)
            } else if is_user {
                Ok(value.to_owned())
            } else {
                self.hide_in_head(value)
            }
        };
        let shown: Result<Value, String> = if value.contains(HEADER_SEPARATOR) {
            value.split(HEADER_SEPARATOR).map(show).collect()
        } else {
            show(value).map(Value::from)
        };
        shown.map_err(|why| format!("{why}: the header {name}"))
    }

    /// A query. Credentials are hidden even if the route does not name them.
    pub(crate) fn query(&self, text: &str) -> Result<String, String> {
        let secrets_in = in_form(text, &*self.parse_line);
        self.fields(text, |pair| {
            let field = credentials::credential_name(pair);
            match field.map(|field| format!("the query field {field}")) {
                Some(place) => self.hide_pair(pair, &place),
                None if is_in_pair(&self.secrets, pair) => {
                    self.hide_pair(pair, "a secret in the query")
                }
                None if self.is_read(pair) => Ok(pair.to_owned()),
                None => check_no_imitation(pair)
                    .and_then(|()| self.hide_parts(pair, secrets_in(pair)))
                    .map_err(|why| format!("{why}: the query")),
            }
        })
    }

    /// A form. Fields that are neither hidden nor ignored stay as they were written.
    pub(crate) fn form(&self, text: &str) -> Result<String, String> {
        // curl labels any body as a form by default, even SQL. Hiding the "value" after
        // `WHERE password=` would conceal the rest of the statement. A real form encodes its
        // spaces.
        let is_encoded = !text.trim_end().contains(char::is_whitespace);
        let secrets_in = in_form(text, &*self.parse_line);
        self.fields(text, |pair| {
            if self.is_read(pair) {
                Ok(pair.to_owned())
            } else if !is_in_pair(&self.secrets, pair) {
                self.hide_parts(pair, secrets_in(pair))
            } else if is_encoded {
                self.hide_pair(pair, "a secret in the form")
            } else {
                Err("has a secret, but may not be a form: write each space as \
                     %20, or send its real Content-Type"
                    .to_owned())
            }
        })
    }

    /// Whether the route reads all that a backend may find in a `name=value` pair.
    fn is_read(&self, pair: &str) -> bool {
        pairs(pair).iter().all(|(name, _)| is_exempt_field(&self.secrets, name))
    }

    /// Hides the value of a `name=value` pair. `place` describes it in errors.
    fn hide_pair(&self, pair: &str, place: &str) -> Result<String, String> {
        check_one_field(pair, place)?;
        let Some((name, _)) = pair.split_once('=') else { return Ok(pair.to_owned()) };
        let hidden = self.hide(pair).map_err(|why| format!("{why}: {place}"))?;
        Ok(format!("{name}={hidden}"))
    }

    /// The parts of a form with their headers. Their lengths come first, in place of a boundary.
    pub(crate) fn multipart(&self, form: &Multipart<'_>) -> Result<Vec<u8>, String> {
        // Only form fields are hidden. In a type such as `multipart/mixed`, a part may be a request
        // that the backend runs whatever the part's name is, so it must not be hidden.
        let has_fields = form.content_type.split(';').next() == Some("multipart/form-data");
        let mut parts = Vec::new();
        for part in &form.parts {
            let is_secret =
                is_secret_field(&self.secrets, &part.name, &String::from_utf8_lossy(part.value));
            let hidden = match str::from_utf8(part.value) {
                _ if has_fields && is_secret => Some(self.hide(part.value)?),
                Ok(text) if !is_exempt_field(&self.secrets, &part.name) => {
                    Some(self.hide_parts(text, in_part(&part.name, text, &*self.parse_line))?)
                }
                Ok(_) | Err(_) => None,
            };
            parts.push([part.head, hidden.as_ref().map_or(part.value, String::as_bytes)].concat());
        }
        let lengths: Vec<String> = parts.iter().map(|part| part.len().to_string()).collect();
        Ok([lengths.join(",").as_bytes(), b":", &parts.concat()].concat())
    }

    /// Replaces the secrets in the strings of a JSON text, and changes nothing else.
    pub(crate) fn hide_secrets(&self, text: &str) -> Result<String, String> {
        if serde_json::from_str::<&RawValue>(text).is_err() {
            return Ok(text.to_owned());
        }

        let mut shown = String::new();
        let mut position = 0;
        for JsonString { range, hidden } in in_json(text, &self.secrets, &*self.parse_line) {
            let written = &text[range.clone()];
            let hidden = match hidden {
                Hidden::Whole => Some(self.hide(written)?),
                Hidden::Parts(secrets) => self.hide_in_string(written, secrets)?,
            };
            if let Some(hidden) = hidden {
                shown += &text[position..range.start];
                shown += &Value::from(hidden).to_string();
                position = range.end;
            }
        }
        Ok(shown + &text[position..])
    }

    /// The content of a JSON string, with its secrets hidden. `None` if it has none.
    fn hide_in_string(
        &self,
        written: &str,
        secrets: Vec<Range<usize>>,
    ) -> Result<Option<String>, String> {
        let Ok(string) = serde_json::from_str::<String>(written) else { return Ok(None) };
        // `redact` or a gRPC descriptor may have hidden the whole string already.
        if is_placeholder(&string) {
            return Ok(None);
        }

        let shown = self.hide_parts(&string, secrets)?;
        Ok(if shown == string {
            None
        } else if is_placeholder(&shown) {
            // A sender could imitate a bare placeholder, because those stay as they are. The hash
            // is that of the quoted token, which differs from the hash of a token within a string.
            Some(format!("{} (a token)", self.hide(written)?))
        } else {
            Some(shown)
        })
    }

    /// Applies the route's `redact` and `ignore` to a query or a form, and `show` to other pairs.
    fn fields(
        &self,
        text: &str,
        show: impl Fn(&str) -> Result<String, String>,
    ) -> Result<String, String> {
        let mut shown = Vec::new();
        for pair in text.split('&') {
            // Some backends start a new field after a semicolon.
            let fields = pairs(pair);
            let is_ignored = !fields.is_empty()
                && self.ignored.iter().any(|names| {
                    names.len() == 1
                        && fields.iter().all(|(name, _)| matches_pattern(&names[0], name))
                });
            let hidden = self.hidden.iter().find(|names| {
                fields.iter().any(|(name, _)| {
                    is_same_field(name, &names[0]) || matches_pattern(&names[0], name)
                })
            });

            if let Some(names) = hidden {
                check_one_field(pair, "a hidden field")?;
                shown.push(format!("{}={}", names[0], self.hide(pair)?));
            } else if !is_ignored {
                shown.push(show(pair)?);
            }
        }
        Ok(shown.join("&"))
    }

    /// A value in compact form. `None`: nothing is left.
    pub(crate) fn json(&self, value: &RawValue) -> Result<Option<String>, String> {
        let ignored = self.ignored.iter().map(Vec::as_slice).collect();
        let shown =
            self.mask_json(value, ignored, self.hidden.iter().map(Vec::as_slice).collect())?;
        shown.map(|shown| self.hide_secrets(&shown)).transpose()
    }

    /// Removes the `ignored` values and replaces the `hidden` ones. The paths are relative to
    /// `value`, so an empty path means `value` itself.
    fn mask_json(
        &self,
        value: &RawValue,
        ignored: Vec<&[String]>,
        hidden: Vec<&[String]>,
    ) -> Result<Option<String>, String> {
        if ignored.iter().any(|names| names.is_empty()) {
            return Ok(None);
        }

        let members = json::members(value);
        // A list is hidden entirely, because we cannot know which item holds the secret.
        if hidden.iter().any(|names| names.is_empty() || members.is_none()) {
            return self
                .hide(json::compact(value))
                .map(|hidden| Some(Value::from(hidden).to_string()));
        }
        if ignored.is_empty() && hidden.is_empty() {
            return Ok(Some(json::compact(value)));
        }
        let Some(members) = members else { return Ok(Some(json::compact(value))) };

        let mut shown = Vec::new();
        for (name, value) in members {
            let ignored = ignored.iter().filter(|names| names[0] == name);
            // Some backends read `Value` as `value`.
            let hidden = hidden.iter().filter(|names| is_same_field(&names[0], &name));
            let ignored = ignored.map(|all| &all[1..]);
            let hidden = hidden.map(|all| &all[1..]);
            let value = self.mask_json(value, ignored.collect(), hidden.collect())?;
            shown.extend(value.map(|value| (name, value)));
        }
        Ok(Some(json::object(shown.into_iter())))
    }
}

fn is_placeholder(text: &str) -> bool {
    placeholders(text).next() == Some(0..text.len())
}

fn check_no_imitation(value: &str) -> Result<(), String> {
    match placeholders(value).next() {
        Some(_) => Err("has a value that imitates a hidden one".to_owned()),
        None => Ok(()),
    }
}

fn check_one_field(pair: &str, place: &str) -> Result<(), String> {
    // The text next to a semicolon is either part of the secret or another field, depending on
    // the backend, so neither showing nor hiding it is safe.
    if pair.contains(';') {
        return Err(format!(
            "has a semicolon next to {place}: separate fields with &, and write a semicolon \
                 as %3B"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use approval_shell::line_parser;

    use super::*;

    fn covered(ignored: &[&str], hidden: &[&str], key: &hmac::Key) -> (String, String) {
        let names = |all: &[&str]| {
            all.iter().map(|names| names.split('/').map(str::to_owned).collect()).collect()
        };
        let covered = Covered {
            ignored: names(ignored),
            hidden: names(hidden),
            secrets: FieldRules::default(),
            parse_line: line_parser(),
            key: Some(key),
        };
        let body = r#"{"b": {"x": 1.0, "id": 7}, "a": [{"x": 1}], "c": 1}"#;
        let body = covered.json(json::written(body.as_bytes()).unwrap());
        let last = if hidden.is_empty() { "c=2;d" } else { "c=2" };
        let form = covered.form(&format!("c=1&%62=x%2F&a=%2f&C=1&{last}"));
        (body.unwrap().unwrap_or_default(), form.unwrap())
    }

    #[test]
    fn a_value_is_left_out_only_where_it_is_named_exactly() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"key");
        let (body, form) = covered(&["b/id", "c", "A"], &[], &key);
        assert_eq!(body, r#"{"a":[{"x":1}],"b":{"x":1.0}}"#);
        assert_eq!(form, "%62=x%2F&a=%2f&C=1&c=2;d");
        assert_eq!(covered(&[], &[], &key).1, "c=1&%62=x%2F&a=%2f&C=1&c=2;d");
    }

    #[test]
    fn a_hidden_value_is_bound_and_not_shown() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"key");
        let hidden = |value: &str| {
            format!("hidden {}", hex::encode(&hmac::sign(&key, value.as_bytes()).as_ref()[..16]))
        };

        let (body, form) = covered(&[], &["b/ID", "a/0/x", "c"], &key);
        let expected = format!(
            r#"{{"a":"{}","b":{{"id":"{}","x":1.0}},"c":"{}"}}"#,
            hidden(r#"[{"x":1}]"#),
            hidden("7"),
            hidden("1")
        );
        assert_eq!(body, expected);
        let expected = ["c=1", "%62=x%2F", "a=%2f", "C=1", "c=2"].map(hidden);
        let [one, two, three, four, five] = expected;
        assert_eq!(form, format!("c={one}&b={two}&a={three}&c={four}&c={five}"));

        let without_key = Covered {
            ignored: Vec::new(),
            hidden: Vec::new(),
            secrets: FieldRules::default(),
            parse_line: line_parser(),
            key: None,
        };
        assert!(without_key.headers(&[("x-shop-token", "t")], None).is_err());
    }

    #[test]
    fn an_approval_covers_the_headers_that_clients_do_not_renew() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"key");
        let ignored = vec![vec!["x-mesh".to_owned()]];
        let covered = Covered {
            ignored,
            hidden: Vec::new(),
            secrets: FieldRules::default(),
            parse_line: line_parser(),
            key: Some(&key),
        };

        let renewed = [
            (":path", "/"),
            ("x-request-id", "1"),
            ("sec-fetch-mode", "cors"),
            ("authorization", "Bearer x"),
            ("x-approval-id", "forged"),
            ("x-mesh", "1"),
        ];
        assert_eq!(covered.headers(&renewed, None), Ok(Map::new()));

        let others = [("stripe-account", "a"), ("x-shop-token", "t"), ("x_request_id", "1")];
        let shown = Value::Object(covered.headers(&others, None).unwrap());
        assert_eq!((&shown["stripe-account"], &shown["x_request_id"]), (&"a".into(), &"1".into()));
        assert!(shown["x-shop-token"].as_str().is_some_and(|text| text.starts_with("hidden ")));

        assert!(covered.headers(&[("x-name", "\u{fffd}")], None).is_err());
    }
}
