//! Recognises secrets in the words of a command. The caller says what the words are.
//!
//! More names count here than in a text, such as `--token`. A secret can have any characters, so
//! the caller must decide whether hiding it could conceal something that runs.

use std::{cell::LazyCell, ops::Range};

use memchr::{memchr, memchr2, memchr2_iter, memrchr2};

use crate::{
    authorization,
    characters::Characters,
    names::{
        Place, ends_with_any, is_any, is_command_name, is_name_char, is_secret, is_switch_name,
        leading_name, letters, name_before,
    },
    pairs::may_be_secret_label,
    readable::{is_readable, is_switch},
    shapes,
    text::{Encoding, Kind, Secret, hideable_secrets},
    values::{
        has_letters_and_digits, is_doubtful, is_random, is_secret_value, is_unmistakable,
        may_be_target,
    },
    variables::Purpose,
};

/// A shorter value is more likely a name, as in `?token=USDC`.
const MIN_QUERY_SECRET_BYTES: usize = 16;

const SHELLS: [&str; 5] = ["ash", "bash", "dash", "sh", "zsh"];

/// In these programs, the rest of a word that starts with `-p` is the password.
const MYSQL_CLIENTS: [&str; 6] =
    ["mysql", "mysqladmin", "mysqldump", "mariadb", "mariadb-admin", "mariadb-dump"];

/// In programs whose names start like this, `--password` prompts, and a database follows it.
const PROMPTING_CLIENTS: [&str; 6] = ["mysql", "mariadb", "psql", "pg", "dropdb", "dropuser"];

/// How the names of secret headers end, besides those of any secret. `key` alone is not enough,
/// because such a header can name the target.
const HEADER_ENDINGS: [&str; 6] =
    ["auth", "authkey", "authorization", "applicationkey", "cookie", "subscriptionkey"];

/// A secret, and the index of its word.
pub type Argument<'a> = (usize, Secret<'a>);

/// The parts of the secrets in a word or a document that can be hidden in any language.
pub fn in_text(text: &str) -> Vec<Secret<'_>> {
    let has_url = text.contains("://");
    let mut secrets = hideable_secrets(Purpose::Command, text, Encoding::Plain);
    // A token in the path of a file is its name.
    secrets.retain(|Secret { kind, range, .. }| {
        let is_in_path = text[..range.start].ends_with('/') || text[range.end..].starts_with('/');
        *kind != Kind::Token || has_url || !is_in_path
    });
    secrets
}

/// The whole passwords of URLs, and the whole bearer tokens of headers.
pub fn in_urls_and_headers(text: &str) -> Vec<Secret<'_>> {
    let passwords =
        shapes::url_passwords(text).map(|range| Secret::shaped(Kind::UrlPassword, range));
    let lower = text.to_ascii_lowercase();
    let tokens = authorization::bearer_tokens(&lower).filter(|token| {
        authorization::before_scheme(text, token).trim_end_matches(' ').ends_with([':', '='])
    });
    passwords.chain(tokens.map(|range| Secret::shaped(Kind::Credentials, range))).collect()
}

/// The values in `NAME=value`, `--name=value`, `--option=NAME=value`, `a=1,NAME=value` and the
/// query of a URL. They can overlap.
pub fn in_word(word: &str) -> Vec<Secret<'_>> {
    let characters = Characters::of(word);
    if !characters.has_all("=") {
        return Vec::new();
    }

    let mut found = if characters.has_all("?") { in_query(word) } else { Vec::new() };
    found.extend(named_value(word, 0..word.len(), &[]));
    if characters.has_all(",") {
        let is_list = LazyCell::new(|| !word.contains(char::is_whitespace));
        let mut start = 0;
        for item in word.as_bytes().split(|byte| *byte == b',') {
            // A host could follow an `@`.
            let secret = named_value(word, start..start + item.len(), &['@']);
            found.extend(secret.filter(|_| *is_list));
            start += item.len() + 1;
        }
    }
    found
}

/// The value ends at the end of the `item`, or before one of `stops`.
fn named_value<'a>(word: &'a str, item: Range<usize>, stops: &[char]) -> Option<Secret<'a>> {
    let mut rest = &word[item.clone()];
    for _ in 0..if rest.starts_with('-') { 2 } else { 1 } {
        let name = leading_name(rest);
        rest = rest[name.len()..].strip_prefix('=')?;
        // `git -c alias.token=…` defines a command.
        if name.starts_with("alias.") {
            return None;
        }
        if is_secret(Place::Command, name) {
            let start = item.end - rest.len();
            let value = rest.split(stops).next()?;
            return (!is_readable(name, value))
                .then_some(Secret::named(name, start..start + value.len()));
        }
    }
    None
}

/// The secrets in the query of `URL` or `name=URL`. A value has no character that could start
/// another parameter or a path, not even after decoding.
fn in_query(word: &str) -> Vec<Secret<'_>> {
    let has_url = is_url(word) || word.split_once('=').is_some_and(|(_, value)| is_url(value));
    if !has_url || word.contains(char::is_whitespace) {
        return Vec::new();
    }
    let before_fragment = word.split('#').next().unwrap_or(word);
    let Some((path, query)) = before_fragment.split_once('?') else { return Vec::new() };

    let mut found = Vec::new();
    let mut start = path.len() + 1;
    for parameter in query.split('&') {
        let end = start + parameter.len();
        if let Some((name, value)) = parameter.split_once('=')
            && is_secret(Place::Query, name)
            // It often names the secret that the request acts on.
            && !name.eq_ignore_ascii_case("secret")
            && value.len() >= MIN_QUERY_SECRET_BYTES
            && value.chars().all(is_name_char)
        {
            found.push(Secret::named(name, end - value.len()..end));
        }
        start = end + 1;
    }
    found
}

fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

/// The value in a `NAME=value` line of a file, without its quotes. Only a data file, such as AWS's
/// `credentials`, may have spaces around the `=`.
pub fn in_setting(line: &str, is_data_file: bool) -> Option<Secret<'_>> {
    let spaced = line.split_once(" = ").filter(|(name, _)| is_data_file && !name.contains('='));
    let (name, rest) = spaced.or_else(|| line.split_once('='))?;
    // The line can be commented out, or an item of a list in YAML.
    let name = name.trim_start_matches([' ', '\t', '#', '-']);
    let name = name.strip_prefix("export ").unwrap_or(name);
    let quote = rest.chars().next().filter(|c| matches!(c, '"' | '\''));
    let value = match quote {
        Some(quote) => rest[1..].split_once(quote)?.0,
        None => rest.split(char::is_whitespace).next()?,
    };

    // In a data file, any `NAME_PASS` is a password, unless its value is a URL or a path, as that
    // of `PROXY_PASS` is.
    let last_word = name.rsplit(['_', '-', '.']).next().unwrap_or(name);
    let is_abbreviated = is_data_file
        && is_any(last_word, &["pass", "passwd", "pw", "pwd"])
        && !value.contains("://")
        && !value.starts_with('/');
    let has_secret = name.chars().all(is_name_char)
        && (is_secret(Place::Command, name) || is_secret(Place::Body, name) || is_abbreviated)
        && !is_readable(name, value);
    let start = line.len() - rest.len() + usize::from(quote.is_some());
    has_secret.then_some(Secret::named(name, start..start + value.len()))
}

/// The values in `--token X` and `-H 'X-Api-Key: X'`, whatever the program is.
pub fn in_options<'a>(words: &[&'a str]) -> Vec<Argument<'a>> {
    let mut found = Vec::new();
    for (index, &[option, value]) in words.array_windows().enumerate() {
        if !matches!((option.as_bytes(), value.as_bytes()), ([b'-', ..], _) | (_, [b'-', ..])) {
            continue;
        }
        if matches!(option, "-H" | "--header") || value.starts_with("--header=") {
            found.extend(header_value(value).map(|range| (index + 1, Secret::named("", range))));
        } else if is_secret_option(option, value) {
            found.push((index + 1, Secret::named(option, 0..value.len())));
        }
    }

    if found.iter().any(|(_, secret)| secret.name == "--password")
        && let Some((client, _)) = programs(words)
            .find(|(_, program)| PROMPTING_CLIENTS.iter().any(|client| program.starts_with(client)))
    {
        found.retain(|(at, secret)| {
            secret.name != "--password" || *at < client || is_random(words[*at])
        });
    }
    found
}

/// The words that could name a program, without their directories. In `--engine mysql`, none does.
fn programs<'a>(words: &[&'a str]) -> impl Iterator<Item = (usize, &'a str)> {
    words.iter().enumerate().filter_map(|(at, word)| {
        let previous = words[..at].last().unwrap_or(&"");
        let is_value = previous.len() > 2 && previous.starts_with("--") && !previous.contains('=');
        (!is_value).then(|| (at, without_directory(word)))
    })
}

fn without_directory(word: &str) -> &str {
    &word[word.bytes().rposition(|byte| byte == b'/').map_or(0, |slash| slash + 1)..]
}

/// Only the program knows whether its option takes a value. So a word that could be a subcommand,
/// a path or another option is no secret.
fn is_secret_option(option: &str, value: &str) -> bool {
    let Some(name) = option.strip_prefix("--") else { return false };
    (is_secret(Place::Command, name) || is_secret(Place::Body, name) && is_random(value))
        && !name.contains('=')
        // It usually names the secret that the command acts on.
        && name != "secret"
        && !is_switch_name(name)
        && !value.chars().all(|c| c.is_ascii_lowercase() || "-_:./".contains(c))
        && !is_readable(name, value)
        && !value.starts_with(['-', '/', '.', '~'])
}

/// The secret in `X-Api-Key: X` or `Authorization: Basic X`.
fn header_value(header: &str) -> Option<Range<usize>> {
    let (name, value) = header.split_once(':')?;
    if !is_secret(Place::Command, name) && !ends_with_any(&letters(name), &HEADER_ENDINGS) {
        return None;
    }

    let value = value.trim_start_matches(' ');
    let secret = match value.split_once(' ') {
        Some((scheme, rest)) if scheme.chars().all(char::is_alphabetic) => rest,
        _ => value,
    };
    (!is_switch(secret)).then_some(header.len() - secret.len()..header.len())
}

/// The passwords in options such as `curl -u user:X`, if the first word is such a client.
pub fn in_client<'a>(words: &[&'a str]) -> Vec<Argument<'a>> {
    let [program, subcommand, ..] = *words else { return Vec::new() };
    let Some((options, form)) = password_options(program) else { return Vec::new() };
    if form == Form::AfterLogin && subcommand != "login" {
        return Vec::new();
    }

    passwords(words, |previous, word| {
        let is_attached =
            program == "curl" && (word.starts_with("-u") || word.starts_with("--user="));
        if !is_attached && !(previous.starts_with('-') && options.contains(&previous)) {
            return None;
        }
        let password = if form == Form::WithUser { word.split_once(':')?.1 } else { word };
        (!password.starts_with(['-', '/'])).then_some(password)
    })
}

/// Like [`in_client`], for `mysql -pX`. The first word must surely be the program: behind a
/// wrapper, `mysql` may be a container's name, and `-p` the wrapper's option.
pub fn in_mysql<'a>(words: &[&'a str]) -> Vec<Argument<'a>> {
    if !words.first().is_some_and(|program| MYSQL_CLIENTS.contains(program)) {
        return Vec::new();
    }
    passwords(words, |previous, word| {
        word.strip_prefix("-p").filter(|_| is_complete_argument(previous))
    })
}

/// `password` gets the previous word and a word, and returns the end of that word.
fn passwords<'a>(
    words: &[&'a str],
    password: impl Fn(&str, &'a str) -> Option<&'a str>,
) -> Vec<Argument<'a>> {
    let pairs = words.array_windows().take_while(|[_, word]| *word != "--").enumerate();
    let found = pairs.filter_map(|(index, &[previous, word])| {
        let password = password(previous, word).filter(|password| !password.is_empty())?;
        Some((index + 1, Secret::named("", word.len() - password.len()..word.len())))
    });
    found.collect()
}

/// How a client takes a password.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Alone,
    /// `user:password`
    WithUser,
    /// Alone, but only in the subcommand `login`.
    AfterLogin,
}

fn password_options(program: &str) -> Option<(&'static [&'static str], Form)> {
    Some(match program {
        "curl" => (&["-u", "-su", "-U", "--user", "--proxy-user"], Form::WithUser),
        "http" | "https" | "xh" => (&["-a", "--auth"], Form::WithUser),
        "redis-cli" | "valkey-cli" => (&["-a", "--pass"], Form::Alone),
        "mongo" | "mongosh" | "mongorestore" | "twine" => (&["-p"], Form::Alone),
        "sqlcmd" => (&["-P"], Form::Alone),
        "docker" | "podman" | "az" | "oc" | "cf" => (&["-p"], Form::AfterLogin),
        _ => return None,
    })
}

/// Whether a word starts like an option of [`in_client`] or [`in_mysql`]. Few commands have one.
fn may_introduce_password(word: &str) -> bool {
    word.strip_prefix('-').is_some_and(|name| {
        matches!(name, "a" | "su" | "P" | "U" | "-auth" | "-pass" | "-proxy-user")
            || name.starts_with(['p', 'u'])
            || name.starts_with("-user")
    })
}

/// Whether a word names one of the clients of [`in_client`] and [`in_mysql`].
fn is_client(program: &str) -> bool {
    MYSQL_CLIENTS.contains(&program) || password_options(program).is_some()
}

/// Whether a MySQL client surely reads the word after this one as an option, and not as a value.
fn is_complete_argument(word: &str) -> bool {
    let has_value = word.starts_with("--") && word.contains('=')
        || word.len() > 2 && ["-u", "-h", "-P", "-D"].iter().any(|name| word.starts_with(name));
    // The start of a word is known unless it is an expansion.
    !word.contains(['{', '*', '?', '[', '`'])
        && !word.starts_with('$')
        && (has_value || !word.starts_with('-'))
}

/// Whether the next word of a command is a shell line, as it is after `sh -c` or `bash -lc`.
pub(crate) fn expects_line(words: &[&str]) -> bool {
    let [.., program, option] = *words else { return false };
    option.starts_with('-') && option.ends_with('c') && SHELLS.contains(&without_directory(program))
}

/// The secrets in the list of a JSON field, in ascending order. If the field is not known to hold a
/// command, only options with an unmistakable name count.
pub(crate) fn in_list<'a>(field: &str, words: &[&'a str]) -> Vec<Argument<'a>> {
    let mut found = in_options(words);
    if !is_command_name(field) {
        found.retain(|(_, secret)| is_secret(Place::Body, secret.name));
        return found;
    }

    found.extend(in_client(words).into_iter().chain(in_mysql(words)));
    for (index, word) in words.iter().enumerate() {
        if memchr(b'=', word.as_bytes()).is_some() {
            found.extend(in_word(word).into_iter().map(|secret| (index, secret)));
        }
    }
    found.retain(|(at, secret)| !may_be_target(secret.name, &words[*at][secret.range.clone()]));
    found.sort_by_key(|(at, _)| *at);
    found
}

/// The indexes of the words that a context must not have, in ascending order. Unlike [`in_list`],
/// this also finds a client behind a wrapper such as `sudo`, because a refusal conceals nothing.
pub(crate) fn unmistakable_arguments(field: &str, words: &[&str]) -> Vec<usize> {
    let mut found = in_list(field, words);
    if is_command_name(field) {
        found.extend(in_wrapped_clients(words));
    }
    let found = found
        .into_iter()
        .filter(|(at, secret)| is_unmistakable(secret.name, &words[*at][secret.range.clone()]));
    let mut found: Vec<usize> = found.map(|(at, _)| at).collect();

    // Hiding leaves out a value that could be a path or a database, but a refusal need not.
    let prompts =
        LazyCell::new(|| programs(words).any(|(_, program)| is_prompting_client(program)));
    for (index, &[option, value]) in words.array_windows().enumerate() {
        if option.starts_with("--")
            && !option.contains('=')
            && !value.starts_with('-')
            && is_secret(Place::Body, option)
            && has_letters_and_digits(value)
            && is_unmistakable(option, value)
            && !(option == "--password" && *prompts)
        {
            found.push(index + 1);
        }
    }
    found.sort_unstable();
    found
}

/// Unlike [`PROMPTING_CLIENTS`], this does not match a name such as `pguser`.
fn is_prompting_client(program: &str) -> bool {
    MYSQL_CLIENTS.contains(&program)
        || matches!(program, "psql" | "pg_dump" | "pg_restore" | "dropdb" | "dropuser")
}

/// A client's arguments end at an operator. They also end at the next client but one, which keeps
/// the work linear, and allows a host in `mysql -h mysql -pX`.
fn in_wrapped_clients<'a>(words: &[&'a str]) -> Vec<Argument<'a>> {
    if !words.iter().any(|word| may_introduce_password(word)) {
        return Vec::new();
    }
    let clients: Vec<(usize, &str)> = programs(words).filter(|(_, name)| is_client(name)).collect();
    let mut found = Vec::new();
    for (index, &(start, program)) in clients.iter().enumerate() {
        let end = clients.get(index + 2).map_or(words.len(), |(next, _)| *next);
        let arguments = words[start + 1..end]
            .iter()
            .take_while(|word| !matches!(**word, "&&" | "||" | "|" | ";"));
        let command: Vec<&str> = [program].into_iter().chain(arguments.copied()).collect();
        let secrets = in_client(&command).into_iter().chain(in_mysql(&command));
        found.extend(secrets.map(|(at, secret)| (start + at, secret)));
    }
    found
}

/// Whether a text has several words, and one of them could be an option or a setting.
pub(crate) fn may_be_script(characters: Characters<'_>) -> bool {
    characters.has_all(" ") && characters.has_any("-=")
}

/// The likely secrets of the commands in a text, which only the rules for commands find. The text
/// is not parsed, but split at white space, so hiding one of them could conceal a program.
pub(crate) fn in_script(text: &str) -> Vec<Secret<'_>> {
    let mut found = Vec::new();
    let mut end = 0;
    let mut searched_for_clients = 0;
    for at in memchr2_iter(b'-', b'=', text.as_bytes()) {
        if at < end || !may_mark_secret(text, at, &mut searched_for_clients) {
            continue;
        }
        let (before, after) = text.as_bytes().split_at(at);
        end = at + memchr2(b'\n', b';', after).unwrap_or(after.len());
        let line = &text[memrchr2(b'\n', b';', before).map_or(0, |previous| previous + 1)..end];

        let words: Vec<&str> =
            line.split_ascii_whitespace().map(|word| word.trim_matches(['"', '\'', '`'])).collect();
        let mut secrets = in_options(&words);
        secrets.extend(in_wrapped_clients(&words));
        for (index, word) in words.iter().enumerate() {
            // The rules for text have judged the unmistakable names, and know source code.
            let named = in_word(word).into_iter().filter(|one| !is_secret(Place::Body, one.name));
            secrets.extend(named.map(|secret| (index, secret)));
        }

        for (at, secret) in secrets {
            let value = words[at][secret.range.clone()].trim_start_matches(['"', '\'']);
            let start = value.as_ptr().addr() - text.as_ptr().addr();
            if is_secret_value(secret.name, value) && !is_doubtful(secret.name, value) {
                found.push(Secret { range: start..start + value.len(), ..secret });
            }
        }
    }
    found
}

/// Whether the `=` or `-` at `at` could belong to a secret's name or option. It spares most lines
/// of a script from being split into words. The search for a client goes on from `searched`.
fn may_mark_secret(text: &str, at: usize, searched: &mut usize) -> bool {
    let (before, rest) = text.split_at(at);
    if rest.starts_with('=') {
        let name = name_before(text, at);
        let is_in_query = text[..name.start].ends_with(['?', '&']);
        let name = &text[name];
        return (is_secret(Place::Command, name) || is_in_query && is_secret(Place::Query, name))
            && !is_secret(Place::Body, name);
    }
    if before.bytes().next_back().is_some_and(|byte| is_name_char(byte.into())) {
        return false;
    }

    let option = leading_name(rest);
    let follows_client = may_introduce_password(option) && {
        let unread = &before[std::mem::replace(searched, at)..];
        let line = &unread[memrchr2(b'\n', b';', unread.as_bytes()).unwrap_or(0)..];
        line.split(|c| !is_name_char(c)).any(is_client)
    };
    follows_client
        || matches!(option, "-H" | "--header")
        || option.starts_with("--") && may_be_secret_label(option)
}
