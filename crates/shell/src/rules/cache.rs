//! Caches the analysis of each shell line. Every view of a request needs the analysis, and a
//! complex line takes milliseconds, so an agent could otherwise slow down its approver.
//!
//! The cache holds no text of a line, only its SHA-256 and offsets. Nobody views the line of an
//! erased request, so [`RuleSet::forget_unused_analyses`] removes its entry, too.

use std::{
    collections::BTreeMap,
    fmt, mem,
    ops::Range,
    ptr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use sha2::{Digest, Sha256};

use crate::{Analysis, Match, ParseError, RuleSet};

/// The approximate memory limit.
const MAX_CACHE_BYTES: usize = 8 * 1024 * 1024;

/// The memory overhead of an entry.
const ENTRY_BYTES: usize = 192;

/// An [`Analysis`] that names its rules by their position in the rule set.
struct StoredAnalysis {
    commands: Vec<Range<usize>>,
    matches: Vec<StoredMatch>,
    changes_directory: bool,
}

struct StoredMatch {
    rule: usize,
    words: String,
    span: Range<usize>,
}

struct Entry {
    result: Result<StoredAnalysis, ParseError>,
    bytes: usize,
    /// Whether it was needed since the unused entries were last removed.
    is_used: bool,
}

struct Entries {
    by_digest: BTreeMap<[u8; 32], Entry>,
    bytes: usize,
}

/// The analyses under one rule set. A policy has its own rule set, so a reload drops them.
pub(super) struct AnalysisCache(Mutex<Entries>);

impl AnalysisCache {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Entries { by_digest: BTreeMap::new(), bytes: 0 }))
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&self, digest: [u8; 32], result: Result<StoredAnalysis, ParseError>) {
        let bytes = ENTRY_BYTES + result.as_ref().map_or(0, StoredAnalysis::bytes);
        let mut entries = self.lock();
        // Another thread may have analysed the same line.
        entries.remove(&digest);
        // Each view reads the same lines in the same order, so evicting the oldest would make every
        // line miss. The next digest is as good as a random choice.
        while entries.bytes + bytes > MAX_CACHE_BYTES
            && let Some(evicted) = entries.next_digest(digest)
        {
            entries.remove(&evicted);
        }
        entries.bytes += bytes;
        entries.by_digest.insert(digest, Entry { result, bytes, is_used: true });
    }
}

impl Entries {
    /// The first cached digest at or after `start`, wrapping around. `None` if the cache is empty.
    fn next_digest(&self, start: [u8; 32]) -> Option<[u8; 32]> {
        self.by_digest.range(start..).chain(&self.by_digest).next().map(|(digest, _)| *digest)
    }

    fn remove(&mut self, digest: &[u8; 32]) {
        if let Some(entry) = self.by_digest.remove(digest) {
            self.bytes -= entry.bytes;
        }
    }
}

impl StoredAnalysis {
    /// `None` if a rule is not in the set.
    fn of(analysis: &Analysis<'_>, rules: &RuleSet) -> Option<Self> {
        let matches = analysis.matches.iter().map(|found| {
            let rule = rules.iter().position(|rule| ptr::eq(rule, found.rule))?;
            Some(StoredMatch { rule, words: found.words.clone(), span: found.span.clone() })
        });
        Some(Self {
            commands: analysis.commands.clone(),
            matches: matches.collect::<Option<_>>()?,
            changes_directory: analysis.changes_directory,
        })
    }

    /// `None` if a rule is not in the set.
    fn restore<'r>(&self, rules: &'r RuleSet) -> Option<Analysis<'r>> {
        let matches = self.matches.iter().map(|StoredMatch { rule, words, span }| {
            Some(Match { rule: rules.iter().nth(*rule)?, words: words.clone(), span: span.clone() })
        });
        Some(Analysis {
            commands: self.commands.clone(),
            matches: matches.collect::<Option<_>>()?,
            changes_directory: self.changes_directory,
        })
    }

    fn bytes(&self) -> usize {
        let words: usize = self.matches.iter().map(|found| found.words.len()).sum();
        size_of_val(&*self.commands) + size_of_val(&*self.matches) + words
    }
}

impl RuleSet {
    /// Like [`Self::analyze`], but it analyses each line only once.
    pub(crate) fn analyze_once(&self, line: &str) -> Result<Analysis<'_>, ParseError> {
        let digest = Sha256::digest(line).into();
        let known = self.cache.lock().by_digest.get_mut(&digest).and_then(|entry| {
            entry.is_used = true;
            match &entry.result {
                Ok(stored) => stored.restore(self).map(Ok),
                Err(error) => Some(Err(*error)),
            }
        });
        if let Some(known) = known {
            return known;
        }

        let analysis = self.analyze(line);
        let stored = match &analysis {
            Ok(analysis) => StoredAnalysis::of(analysis, self).map(Ok),
            Err(error) => Some(Err(*error)),
        };
        if let Some(stored) = stored {
            self.cache.insert(digest, stored);
        }
        analysis
    }

    /// Forgets the analyses that nobody has needed since the last call of this method.
    pub fn forget_unused_analyses(&self) {
        let mut entries = self.cache.lock();
        entries.by_digest.retain(|_, entry| mem::take(&mut entry.is_used));
        entries.bytes = entries.by_digest.values().map(|entry| entry.bytes).sum();
    }
}

impl Default for AnalysisCache {
    fn default() -> Self {
        Self::new()
    }
}

/// A copy starts empty.
impl Clone for AnalysisCache {
    fn clone(&self) -> Self {
        Self::new()
    }
}

/// The cache is no part of a rule set's value.
impl PartialEq for AnalysisCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for AnalysisCache {}

impl fmt::Debug for AnalysisCache {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("AnalysisCache")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, json};

    use super::*;
    use crate::field::ShellLine;

    const TEAM_RULES: &str =
        "[[rule]]\nid = 'wipe'\nmessage = 'Wipes data'\ncommands = ['wipe all']\n";

    #[test]
    fn repeated_line_gets_the_same_analysis_under_each_rule_set() {
        let rule_sets = [RuleSet::default(), RuleSet::parse(TEAM_RULES).unwrap()];
        for line in ["cd /; wipe all; dropdb x", "cd /; wipe all; dropdb y ", "ls", "if"] {
            for rules in [&rule_sets[0], &rule_sets[1]].repeat(2) {
                let expected = format!("{:?}", rules.analyze(line));
                assert_eq!(format!("{:?}", rules.analyze_once(line)), expected, "{line}");
            }
        }
    }

    #[test]
    fn field_is_analysed_only_once() {
        let rules = RuleSet::default();
        let context = Map::from_iter([("command".to_owned(), json!("ls"))]);
        assert!(ShellLine::parse_with(&context, "command", &rules).is_some());
        rules.cache.lock().by_digest.values_mut().next().unwrap().result = Err(ParseError::Syntax);
        assert!(ShellLine::parse_with(&context, "command", &rules).is_none());
    }

    #[test]
    fn unused_analysis_is_forgotten() {
        let rules = RuleSet::default();
        rules.analyze_once("dropdb erased").unwrap();
        for expected in [2, 1, 1] {
            rules.analyze_once("dropdb viewed").unwrap();
            rules.forget_unused_analyses();
            assert_eq!(rules.cache.lock().by_digest.len(), expected);
        }
    }

    #[test]
    fn view_that_exceeds_the_cache_still_finds_most_lines() {
        let cache = AnalysisCache::new();
        let capacity = MAX_CACHE_BYTES / ENTRY_BYTES;
        let lines = 0..capacity + capacity / 10;
        let mut hits = 0;
        for line in lines.clone().chain(lines.clone()) {
            let digest = Sha256::digest(line.to_string()).into();
            if cache.lock().by_digest.contains_key(&digest) {
                hits += 1;
            } else {
                cache.insert(digest, Err(ParseError::Syntax));
            }
        }
        assert_eq!(cache.lock().by_digest.len(), capacity);
        assert!(hits > lines.len() * 3 / 4, "{hits} of {}", lines.len());
    }
}
