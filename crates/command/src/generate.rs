//! `completions` and `man`, generated from the definition of a command line.

use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
};

use clap::{Args, Command};

use crate::Program;

#[derive(Args)]
pub struct Completions {
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

impl Completions {
    /// The `after_help` of this command in `program`.
    pub fn examples(program: Program) -> String {
        format!(
            "Examples:
  {program} completions bash > \\
    ~/.local/share/bash-completion/completions/{program}
  {program} completions zsh > ~/.zfunc/_{program}
  {program} completions fish > \\
    ~/.config/fish/completions/{program}.fish"
        )
    }

    /// Prints the script for `root`.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub fn run(self, mut root: Command) -> io::Result<()> {
        let name = root.get_name().to_owned();
        let (shell, script_name) = match self.shell {
            // clap's script for bash loses all options if the binary's name has a dash
            // (clap-rs/clap#6421).
            Shell::Bash => (clap_complete::Shell::Bash, name.replace('-', "_")),
            Shell::Zsh => (clap_complete::Shell::Zsh, name.clone()),
            Shell::Fish => (clap_complete::Shell::Fish, name.clone()),
        };
        // Written to memory first, because clap panics if it cannot write.
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut root, &script_name, &mut script);
        let script = String::from_utf8_lossy(&script);
        // The line ends with the name to complete.
        let script = script.replace(&format!(" {script_name}\n"), &format!(" {name}\n"));
        io::stdout().write_all(script.as_bytes())
    }
}

#[derive(Args)]
pub struct Man {
    /// Write a page for every command into this directory.
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl Man {
    /// The `after_help` of this command in `program`.
    pub fn examples(program: Program) -> String {
        format!(
            "Examples:\n  {program} man | man -l -\n  {program} man --dir ~/.local/share/man/man1"
        )
    }

    /// Prints or writes the pages for `root`.
    ///
    /// # Errors
    ///
    /// If the output cannot be written.
    pub fn run(self, root: Command) -> io::Result<()> {
        match self.dir {
            Some(dir) => {
                fs::create_dir_all(&dir)?;
                clap_mangen::generate_to(root, dir)
            }
            None => {
                let mut page = Vec::new();
                clap_mangen::Man::new(root).render(&mut page)?;
                io::stdout().write_all(&page)
            }
        }
    }
}
