//! Classifies a path by its text: its location, and whether it is safe to delete.

use super::{
    CACHES, DATA, DIRECTORIES, EDITABLE, FILES, GENERATED, IRREPLACEABLE, OUTSIDE, PROTECTED,
    SOURCE, STORES, SYSTEM, TEMPLATES, format::Glob, glob::any_glob,
};
use crate::Location;

/// The limit of common file systems.
const MAX_NAME_BYTES: usize = 255;

/// A path without `.` and `..`, in which each component ends with a slash. It starts with `/`, or
/// with `./` or `~/` if the starting directory or the home directory is unknown.
pub(crate) type Path = String;

/// The directories against which paths are judged.
pub(crate) struct Roots {
    pub(crate) start: Path,
    home: Path,
    /// The Git root or, without one, the starting directory.
    project: Option<Path>,
    pub(crate) has_repository: bool,
}

impl Roots {
    pub(crate) fn new(location: Location<'_>) -> Self {
        let start = absolute(location.directory).unwrap_or_else(|| "./".to_owned());
        let home = location.home.and_then(absolute).unwrap_or_else(|| "~/".to_owned());

        let repository =
            location.git_root.and_then(absolute).filter(|root| may_be_project(root, &home));
        let has_repository = repository.is_some();
        let is_plain = may_be_project(&start, &home) && !any_glob(&SYSTEM, &start);
        let project = repository.or_else(|| is_plain.then(|| start.clone()));
        Self { start, home, project, has_repository }
    }

    /// `None` if the path could be anywhere.
    pub(crate) fn resolve(&self, directory: Option<&Path>, path: &str) -> Option<Path> {
        // `.*` can match `..`, and braces can hide any path.
        let may_climb = components(path)
            .rev()
            .skip(1)
            .any(|part| part.starts_with(['.', '[']) && is_glob(part));
        if path.is_empty() || path.contains('{') || may_climb {
            return None;
        }
        match path.split_once('/').unwrap_or((path, "")) {
            ("", rest) => join("/", rest),
            ("~", rest) => join(&self.home, rest),
            _ if path.starts_with('~') => None,
            _ => join(directory?, path),
        }
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        path == self.start || self.project.as_ref().is_some_and(|project| path.starts_with(project))
    }

    /// The part of `path` below the project, in lower case.
    fn in_project(&self, path: &str) -> Option<String> {
        path.strip_prefix(self.project.as_ref()?).map(str::to_ascii_lowercase)
    }

    pub(crate) fn is_rebuildable(&self, path: &str) -> bool {
        // An agent that works in `tools/build` does not make everything there rebuildable.
        let below_start = path.strip_prefix(&self.start).map(str::to_ascii_lowercase);
        self.in_project(path).is_some_and(|inside| has_rebuildable_name(&inside))
            && below_start.is_none_or(|inside| has_rebuildable_name(&inside))
    }

    /// Whether it is inside `/tmp` or a cache in the home directory. A project or a home directory
    /// can itself lie in `/tmp`.
    pub(crate) fn is_temporary(&self, path: &str) -> bool {
        if self.project.as_ref().is_some_and(|project| may_overlap(path, project)) {
            return false;
        }

        let path = match path.strip_prefix(&self.home) {
            Some(inside) if self.home != "/" => format!("~/{}", inside.to_ascii_lowercase()),
            Some(_) | None => path.to_ascii_lowercase(),
        };
        !has_data(&path)
            && OUTSIDE.iter().any(|directory| is_in_temporary_directory(&path, directory))
    }

    /// Whether it is in the project, and neither data, a dump, a key nor a copy of those.
    pub(crate) fn is_ordinary_file(&self, path: &str) -> bool {
        let Some(inside) = self.in_project(path) else { return false };
        !has_data(&inside)
            && !components(&inside).any(|part| part == ".git")
            && !may_be_copy_of(&PROTECTED, &file_name(path))
    }

    /// Whether it is JSON in a directory for data. Elsewhere, JSON is mostly output or settings.
    pub(crate) fn is_json_data(&self, path: &str) -> bool {
        file_name(path).contains(".json")
            && has_data(self.in_project(path).as_deref().unwrap_or(path))
    }
}

/// `None` if the path is relative, or climbs above the root.
fn absolute(path: &str) -> Option<Path> {
    join("/", path.strip_prefix('/')?)
}

fn may_be_project(path: &str, home: &str) -> bool {
    path != "/" && !home.starts_with(path)
}

fn is_in_temporary_directory(path: &str, directory: &str) -> bool {
    let Some(inside) = path.strip_prefix(directory).and_then(|rest| rest.strip_prefix('/')) else {
        return false;
    };
    // `/tmp/*` includes the files of every other program.
    let is_named =
        components(inside).next().is_some_and(|name| name.contains(char::is_alphanumeric));
    directory.starts_with('~') || is_named
}

/// Whether it is source code, text or a `.bak` file.
pub(crate) fn is_editable(path: &str) -> bool {
    any_glob(&EDITABLE, &file_name(path))
}

/// Whether it is `.env`, a database, a data file or a disk.
pub(crate) fn is_store(path: &str) -> bool {
    let name = file_name(path);
    (any_glob(&STORES, &name) || path.starts_with("/dev/") && any_glob(&STORES, path))
        && !any_glob(&TEMPLATES, &name)
}

/// Whether it is a dump, a key, `.env` or a copy of those.
pub(crate) fn is_irreplaceable(path: &str) -> bool {
    let name = file_name(path);
    may_be_copy_of(&IRREPLACEABLE, &name) && !any_glob(&TEMPLATES, &name)
}

/// Whether a name matches with or without a suffix such as `.bak`, or is too long to check.
fn may_be_copy_of(files: &[Glob], name: &str) -> bool {
    let mut stems = name.match_indices(['.', '-', '_', '~', '*']).map(|(at, _)| &name[..at]);
    name.len() > MAX_NAME_BYTES || any_glob(files, name) || stems.any(|stem| any_glob(files, stem))
}

fn file_name(path: &str) -> String {
    components(path).next_back().unwrap_or_default().to_ascii_lowercase()
}

fn has_data(path: &str) -> bool {
    components(path).any(|part| any_glob(&DATA, part))
}

fn has_rebuildable_name(path: &str) -> bool {
    let is_generated = components(path).any(|part| any_glob(&GENERATED, part));
    let mut above_source = components(path).take_while(|part| !any_glob(&SOURCE, part));
    !has_data(path)
        && (is_generated
            || any_glob(&CACHES, path) && !components(path).any(|part| any_glob(&SOURCE, part))
            || above_source.any(|part| any_glob(&DIRECTORIES, part))
            || any_glob(&FILES, &file_name(path)))
}

fn join(directory: &str, relative: &str) -> Option<Path> {
    let mut path = directory.to_owned();
    for part in components(relative) {
        if part == ".." {
            path.truncate(path.trim_end_matches('/').rfind('/')? + 1);
        } else {
            path.extend([part, "/"]);
        }
    }
    Some(path)
}

/// Expands the first `{a,b}`. Any other brace stays, and makes the path unknown.
pub(crate) fn expand_braces(path: &str) -> Vec<String> {
    const MAX_ALTERNATIVES: usize = 32;
    let split = path.split_once('{').and_then(|(head, rest)| Some((head, rest.split_once('}')?)));
    match split {
        Some((head, (list, tail)))
            if (1..MAX_ALTERNATIVES).contains(&list.matches(',').count()) =>
        {
            list.split(',').map(|one| format!("{head}{one}{tail}")).collect()
        }
        _ => vec![path.to_owned()],
    }
}

pub(crate) fn components(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.split('/').filter(|part| !matches!(*part, "" | "."))
}

pub(crate) fn is_glob(part: &str) -> bool {
    part.contains(['*', '?', '['])
}

/// Whether one path may be the other or contain it. Either can have wildcards.
pub(crate) fn may_overlap(one: &str, other: &str) -> bool {
    let mut pairs = one.split_terminator('/').zip(other.split_terminator('/'));
    pairs.all(|(one, other)| may_select(one, other) || may_select(other, one))
}

/// Whether a path component, which can have wildcards, may match `name`.
fn may_select(part: &str, name: &str) -> bool {
    match part.split_once(['*', '?', '[']) {
        Some((prefix, _)) => name.starts_with(prefix),
        None => part.eq_ignore_ascii_case(name),
    }
}
