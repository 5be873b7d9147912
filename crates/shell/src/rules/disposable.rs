//! Decides from its spelling whether a path is rebuildable or temporary.

use super::{DATA, DIRECTORIES, FILES, OUTSIDE, SOURCE, pattern::any_glob};

/// Where a literal path lies. The components are in lower case.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// Below the current directory.
    Relative(Vec<String>),
    /// An absolute path in the project, without the project's own components.
    Project(Vec<String>),
    /// Inside `/tmp` or a cache in the home directory.
    Temporary,
    Elsewhere,
}

impl Place {
    pub(crate) fn of(path: &str, project: Option<&str>) -> Self {
        let parts = components(path);
        // `.*` can match `..`, and braces can hide any path.
        let may_climb = |part: &&str| part.starts_with(['.', '[']) && is_glob(part);
        if path.is_empty()
            || path.contains("..")
            || path.contains('{')
            || parts.iter().rev().skip(1).any(may_climb)
        {
            return Self::Elsewhere;
        }
        let lowercase = |parts: &[&str]| parts.iter().map(|p| p.to_ascii_lowercase()).collect();
        if !path.starts_with(['/', '~']) {
            return Self::Relative(lowercase(&parts));
        }
        // A project can itself lie in `/tmp`. The root directory is no project.
        let project = project.map(components).filter(|project| !project.is_empty());
        if let Some(project) = project.filter(|_| path.starts_with('/')) {
            if let Some(inside) = parts.strip_prefix(project.as_slice()) {
                return Self::Project(lowercase(inside));
            }
            if parts.iter().zip(&project).all(|(part, own)| may_match(part, own)) {
                return Self::Elsewhere;
            }
        }
        let parts: Vec<String> = lowercase(&parts);
        let is_inside = |directory: &&str| {
            let length = components(directory).len();
            // `/tmp/*` includes the files of every other program.
            directory.starts_with(&path[..1])
                && parts.iter().take(length).eq(components(directory))
                && match parts.get(length) {
                    Some(name) => directory.starts_with('~') || !name.trim_matches('*').is_empty(),
                    None => directory.starts_with('~'),
                }
        };
        if OUTSIDE.iter().any(is_inside) { Self::Temporary } else { Self::Elsewhere }
    }

    pub(crate) fn is_disposable(&self) -> bool {
        match self {
            Self::Temporary => true,
            Self::Elsewhere => false,
            Self::Relative(parts) | Self::Project(parts) => {
                let mut is_source = false;
                for part in parts {
                    // Wherever they are, nobody writes these by hand.
                    let is_generated = matches!(part.as_str(), "node_modules" | "__pycache__");
                    if any_glob(DATA, part) {
                        return false;
                    } else if is_generated || !is_source && any_glob(DIRECTORIES, part) {
                        return true;
                    }
                    is_source |= any_glob(SOURCE, part);
                }
                parts.last().is_some_and(|name| any_glob(FILES, name))
            }
        }
    }
}

/// Expands the first `{a,b}`. Any other brace stays, and makes the path [`Place::Elsewhere`].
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

pub(crate) fn components(path: &str) -> Vec<&str> {
    path.split('/').filter(|part| !matches!(*part, "" | ".")).collect()
}

fn is_glob(part: &str) -> bool {
    part.contains(['*', '?', '['])
}

/// Whether `name` may be among the files that the component `part` selects.
pub(crate) fn may_match(part: &str, name: &str) -> bool {
    match part.split_once(['*', '?', '[']) {
        Some((prefix, _)) => name.starts_with(prefix),
        None => part == name,
    }
}
