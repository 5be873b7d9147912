//! The values of environment variables.

use approval_fuzz::{run, texts};
use proptest::prelude::*;

use super::MINIMAL_CONFIG;
use crate::config::Config;

#[test]
fn variable_gets_the_type_of_its_key() {
    let text = prop_oneof![texts(), r"[0-9]{1,20}|true|1e3|0x1f|1_000|1979-05-27|\[1\]"];
    let cases = (text, any::<bool>(), 1..100usize, any::<bool>());
    run("variables", &["quoted", "bare"], cases, |(text, is_quoted, pool_size, migrates)| {
        let is_quoted = is_quoted || text.contains(['"', '\'']);
        let written =
            if is_quoted { toml::Value::from(text.as_str()).to_string() } else { text.clone() };
        let overrides = vec![
            ("DATABASE__POOL_SIZE".to_owned(), pool_size.to_string()),
            ("DATABASE__URL".to_owned(), written),
            ("DATABASE__MIGRATE_ON_START".to_owned(), migrates.to_string()),
        ];

        let config = Config::with_overrides(MINIMAL_CONFIG.parse().unwrap(), overrides).unwrap();

        prop_assert_eq!(config.database.url, text);
        prop_assert_eq!(config.database.pool_size, pool_size);
        prop_assert_eq!(config.database.migrate_on_start, migrates);
        Ok(if is_quoted { "quoted" } else { "bare" })
    });
}
