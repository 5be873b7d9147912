//! The docs name every key, and their examples are valid.

use std::{fs, path::Path};

use approval_engine::auth::tokens::Tokens;
use approval_policy as policy;
use approval_policy::parse::document::FileError;

use super::*;

fn page(path: impl AsRef<Path>) -> String {
    fs::read_to_string(Path::new(env!("CARGO_WORKSPACE_DIR")).join(path)).unwrap()
}

/// All files in a directory and its subdirectories.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn join_errors(errors: Vec<impl ToString>) -> String {
    errors.iter().map(|error| error.to_string() + "\n").collect()
}

/// The keys that an "unknown key" error suggests. Empty for any other error.
fn offered(error: &str) -> Vec<&str> {
    let Some((_, keys)) =
        error.split_once("unknown field").and_then(|(_, e)| e.split_once("expected"))
    else {
        return Vec::new();
    };
    let words = keys.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    words.filter(|word| !["", "one", "of", "or"].contains(word)).collect()
}

/// All keys of the configuration that begin with a section, such as `server.`.
fn keys_below(section: &str) -> Vec<String> {
    let error = read(&format!("{section}surely_none = 1\n"), &[]).unwrap_err();
    let keys = offered(&error).into_iter().map(|key| format!("{section}{key}"));
    keys.flat_map(|key| match keys_below(&format!("{key}.")) {
        none if none.is_empty() => vec![key],
        below => below,
    })
    .collect()
}

#[test]
fn every_key_is_documented() {
    let keys = [keys_below(""), keys_below("auth.jwt.NAME.")].concat();
    assert!(keys.len() > 20, "{keys:?}");
    let documented = page("docs/reference/configuration.md");
    for key in keys {
        // `auth.jwt` is documented by the keys of an issuer, and `notify` by those of an endpoint.
        assert!(
            ["auth.jwt", "notify"].contains(&&key[..]) || documented.contains(&format!("`{key}`")),
            "{key}"
        );
    }

    let error = read("[[notify]]\nsurely_none = 1\n", &[]).unwrap_err();
    let keys = offered(&error);
    assert!(keys.len() > 5, "{error}");
    for key in keys {
        assert!(documented.contains(&format!("`notify.{key}`")), "{key}");
    }

    let documented = page("docs/reference/policy.md");
    for section in ["", "[defaults]\n", "[actions.deploy]\n", "[[bindings]]\n", "[backends.a]\n"] {
        let text = format!("{section}surely_none = 1\n");
        let error = join_errors(policy::file::parse(&text).unwrap_err());
        let keys = offered(&error);
        assert!(!keys.is_empty(), "{error}");
        for key in keys {
            assert!(documented.contains(&format!("`{key}`")), "{section}{key}");
        }
    }
}

/// Whatever descriptors a policy names, it gets those of the Envoy example.
fn parse_policy(text: &str) -> Result<policy::Policy, Vec<FileError>> {
    let example = Path::new(env!("CARGO_WORKSPACE_DIR")).join("examples/envoy");
    policy::file::parse_with(text, &|_: &str| {
        let set = protox::compile(["etcd.proto"], [&example]).unwrap();
        Ok(prost::Message::encode_to_vec(&set))
    })
}

/// The warnings of `policy check`, if `text` is a policy.
fn warnings(text: &str) -> Vec<FileError> {
    let policy = parse_policy(text).ok();
    policy.map(|policy| policy::file::warnings(text, &policy)).unwrap_or_default()
}

#[test]
fn example_policies_have_no_warnings() {
    for file in [
        "examples/company/policy.toml",
        "examples/envoy/policy.toml",
        "examples/envoy/etcd.toml",
        "examples/backends/policy.toml",
        "deploy/compose/config/policy.toml",
    ] {
        let text = page(file);
        assert!(parse_policy(&text).is_ok(), "{file}");
        assert_eq!(warnings(&text), [], "{file}");
    }
}

/// An example with the sections that every configuration needs, so that pages can leave them out.
fn complete_config(example: &str) -> String {
    let mut config = example.to_owned();
    for section in MINIMAL_CONFIG.split('[').skip(1) {
        let (name, _) = section.split_once(']').unwrap();
        if !example.contains(&format!("[{name}]")) {
            config += &format!("\n[{section}");
        }
    }
    config
}

/// An example is a block marked `toml`: a part of a configuration, a policy, a list of tokens or
/// shell rules. One marked `toml refused` shows a mistake.
#[test]
fn every_example_is_valid() {
    let mut examples = 0;
    let docs = files(&Path::new(env!("CARGO_WORKSPACE_DIR")).join("docs")).into_iter();
    let docs = docs.filter(|page| page.extension().is_some_and(|extension| extension == "md"));

    for path in docs.chain([PathBuf::from("README.md")]) {
        for block in page(&path).split("```toml").skip(1) {
            let (mark, text) = block.split_once('\n').unwrap();
            let (text, _) = text.split_once("```").unwrap();
            // Only approvalctl reads policy tests: see clients/cli/tests/policy_test.rs.
            // `make agent-test` gives the sources to DBHub.
            if text.starts_with("[[tests]]") || text.starts_with("[[sources]]") {
                continue;
            }

            let errors = [
                read(&complete_config(text), &[]).err(),
                parse_policy(text).err().map(join_errors),
                Tokens::parse(text).err().map(join_errors),
                policy::file::parse_with("shell_rules = 'a'\n", &|_: &str| Ok(text.into()))
                    .err()
                    .map(join_errors),
            ];
            let valid = errors.iter().any(Option::is_none);
            assert_eq!(valid, mark != " refused", "{}:\n{text}{errors:#?}", path.display());
            assert_eq!(warnings(text), [], "{}:\n{text}", path.display());
            examples += 1;
        }
    }

    assert!(examples > 5, "{examples}");
}
