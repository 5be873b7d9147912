//! Guesses what an operation does from its wording. A guess can hold a read, or suggest a route to
//! a reviewer. It never allows anything.

/// Verbs for which a `POST` is usually a read.
const QUERY_VERBS: &str = "search query count list get read find lookup describe fetch scroll";

const OTHER_READ_VERBS: &str = "check show view download compare watch info retrieve export return \
                                is has";

/// Unlike `transfer` or `reset`, these are rarely nouns.
const DELETING_VERBS: &str = "delete destroy drop purge erase wipe truncate terminate kill revoke \
                              remove prune uninstall unlink deregister unregister";

const OTHER_DESTRUCTIVE_VERBS: &str = "reset transfer shutdown clear flush disable deactivate \
                                       cancel stop seal rotate restore rollback tidy forget";

const OTHER_WRITE_VERBS: &str = "create add update modify set edit write send enable activate start \
                                 restart reboot reload deploy redeploy execute exec connect \
                                 disconnect approve reject invite kick logout rename move upload \
                                 submit trigger unsubscribe regenerate";

/// Playwright's server marks some tools as read-only even though they overwrite the file in their
/// `filename`.
const OUTPUT_WORDS: &str = "filename output save destination";

/// These turn a verb into a noun or an adjective, as in `transfers` and `deleted`.
const ENDINGS: &str = "s es d ed led ped red ing lation lations";

/// `list` has words that are separated by spaces.
pub fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn is_read_verb(word: &str) -> bool {
    is_in(QUERY_VERBS, word) || is_in(OTHER_READ_VERBS, word)
}

fn is_destructive_verb(word: &str) -> bool {
    is_in(DELETING_VERBS, word) || is_in(OTHER_DESTRUCTIVE_VERBS, word)
}

fn is_write_verb(word: &str) -> bool {
    is_destructive_verb(word) || is_in(OTHER_WRITE_VERBS, word)
}

/// The lower-case ASCII words of a name: `repoDeleteHTTPHook` has repo, delete, http and hook.
pub fn split(name: &str) -> Vec<String> {
    let mut words = Vec::new();
    for part in name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|part| !part.is_empty()) {
        let bytes = part.as_bytes();
        let mut start = 0;
        for at in 1..bytes.len() {
            let precedes_lower = bytes.get(at + 1).is_some_and(u8::is_ascii_lowercase);
            if bytes[at].is_ascii_uppercase()
                && (!bytes[at - 1].is_ascii_uppercase() || precedes_lower)
            {
                words.push(part[start..at].to_ascii_lowercase());
                start = at;
            }
        }
        words.push(part[start..].to_ascii_lowercase());
    }
    words
}

/// Whether any of the words has a destructive verb, also as in `flushall` or `bulkdelete`. It errs
/// towards yes.
pub fn is_destructive(words: &[String]) -> bool {
    let mut verbs = DELETING_VERBS.split(' ').chain(OTHER_DESTRUCTIVE_VERBS.split(' '));
    verbs.any(|verb| words.iter().any(|word| word.starts_with(verb) || word.ends_with(verb)))
}

/// Whether a name has a known verb, as `getUser` and `user.create` have.
pub(crate) fn has_verb(name: &str) -> bool {
    split(name).iter().any(|word| is_read_verb(word) || is_write_verb(word))
}

/// Whether a word has a destructive verb, as `deleteuser` has. Inflections such as `deleted` and
/// `transfers` don't count.
fn is_destructive_compound(word: &str) -> bool {
    let mut stems = ENDINGS.split(' ').filter_map(|ending| word.strip_suffix(ending));
    is_destructive(&[word.to_owned()]) && !stems.any(is_destructive_verb)
}

/// Whether a name has a query verb and no write verb: `search_users`, but not `delete_by_query`.
pub fn is_query(words: &[String]) -> bool {
    words.iter().any(|word| is_in(QUERY_VERBS, word))
        && !words.iter().any(|word| is_write_verb(word))
}

/// Whether an argument's name suggests a place that the tool writes to.
pub fn is_output(argument: &str) -> bool {
    split(argument).iter().any(|word| is_in(OUTPUT_WORDS, word))
}

/// The words that an API description, such as an OpenAPI document, uses for one operation.
pub struct Wording {
    /// The words of the last fixed part of its path.
    path: Vec<String>,
    /// The first word of its summary, if that is a known verb.
    verb: Option<String>,
    /// The words of its id, without those that a generator adds for the method.
    id: Vec<String>,
}

impl Wording {
    /// `method` is in upper case.
    pub fn new(method: &str, last_literal: &str, summary: &str, id: &str) -> Self {
        let first = split(summary.split_whitespace().next().unwrap_or_default()).into_iter().next();
        // "Revokes a token", "Searches the logs"
        let verb = first.and_then(|word| {
            let stems = ["", "s", "es"].into_iter().filter_map(|ending| word.strip_suffix(ending));
            let mut verbs = stems.filter(|stem| is_read_verb(stem) || is_write_verb(stem));
            verbs.next().map(str::to_owned)
        });
        // AWS has `GET_DeleteDBInstance`, FastAPI `purge_get`, Springfox `purgeUsingGET`, and
        // Django REST framework `purge_retrieve`, `purge_read` and `purge_create`.
        let mut id = split(id.strip_prefix(method).unwrap_or(id));
        let generated_suffixes = if method == "GET" { "get retrieve read" } else { "post create" };
        if id.len() > 1 {
            id.pop_if(|last| is_in(generated_suffixes, last));
        }
        Self { path: split(last_literal), verb, id }
    }

    fn id_verb(&self) -> Option<&str> {
        self.id.iter().map(String::as_str).find(|word| is_read_verb(word) || is_write_verb(word))
    }

    /// Whether its summary, or else its id, has a verb that only reads.
    pub fn is_read(&self) -> bool {
        self.verb.as_deref().or(self.id_verb()).is_some_and(is_read_verb)
    }

    pub fn is_write(&self) -> bool {
        // Ids such as `getUsersDelete` are generated from the method and the path.
        let deletes = self.id.last().is_some_and(|word| is_in(DELETING_VERBS, word));
        let says_read = self.is_read() || self.id.last().is_some_and(|word| word == "list");
        // These words may be nouns, as `deploy` is in `deploy_keys_list`. So if the operation says
        // that it reads, only a deleting verb counts.
        let mut possible_verbs =
            self.path.first().map(String::as_str).into_iter().chain(self.id_verb());
        deletes
            || self.path.last().is_some_and(|word| is_write_verb(word))
            || self.path.last().is_some_and(|word| is_destructive_compound(word) && !says_read)
            || self.verb.as_deref().is_some_and(is_write_verb)
            || possible_verbs
                .any(|word| is_in(DELETING_VERBS, word) || is_write_verb(word) && !says_read)
    }

    /// Whether a `POST` sounds like a read.
    pub fn is_query(&self) -> bool {
        let verb = self.verb.as_deref().or(self.id_verb());
        (is_query(&self.path) || verb.is_some_and(|verb| is_in(QUERY_VERBS, verb)))
            && !self.is_write()
            && !self.path.iter().chain(&self.id).any(|word| is_write_verb(word))
    }
}
