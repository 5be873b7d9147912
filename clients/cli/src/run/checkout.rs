//! Finds the root of a Git checkout, above any submodules.

use std::{fs, io, path::Path};

use crate::environment::git_root;

/// Continues above a submodule, or `infra/staging` and `infra/production` would both be `.`. A
/// clone or a worktree is a root even inside another repository.
pub(super) fn root(directory: &Path) -> io::Result<Option<&Path>> {
    let Some(mut root) = git_root(directory) else { return Ok(None) };
    while let Some(enclosing) = root.parent().and_then(git_root)
        && has_submodule(enclosing, root)?
    {
        root = enclosing;
    }
    Ok(Some(root))
}

/// Reads the file itself, because a job's container may have no `git`.
fn has_submodule(repository: &Path, directory: &Path) -> io::Result<bool> {
    let file = repository.join(".gitmodules");
    // Reading a pipe would block.
    if !file.is_file() {
        return Ok(false);
    }

    let bytes = fs::read(file)?;
    Ok(String::from_utf8_lossy(&bytes)
        .lines()
        .filter_map(submodule_path)
        .any(|path| repository.join(path) == directory))
}

/// Parses `path = VALUE`, with the quotes, escapes and comments of git-config(1).
fn submodule_path(line: &str) -> Option<String> {
    let (key, value) = line.split_once('=')?;
    if !key.trim().eq_ignore_ascii_case("path") {
        return None;
    }

    let mut path = String::new();
    let mut is_quoted = false;
    let mut characters = value.trim_ascii().chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '#' | ';' if !is_quoted => return Some(path.trim_ascii_end().to_owned()),
            '\\' => path.push(match characters.next()? {
                'n' => '\n',
                't' => '\t',
                escaped => escaped,
            }),
            _ => path.push(character),
        }
    }
    Some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_can_have_quotes_escapes_and_a_comment() {
        for (line, expected) in [
            ("\tpath = infra/staging", Some("infra/staging")),
            ("Path=sam's env=1 ; old", Some("sam's env=1")),
            (r#"path = "c# \"a\"\t\\ ""#, Some("c# \"a\"\t\\ ")),
            ("# path = old", None),
            ("url = infra", None),
        ] {
            assert_eq!(submodule_path(line).as_deref(), expected, "{line}");
        }
    }
}
