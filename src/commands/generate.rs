//! `completions` and `man`, generated from the definition of the command line.

use std::{
    fs,
    io::{self, Write},
    path::PathBuf,
};

use approval_cli::exit::CommandFailure;
use clap::{Args, CommandFactory};

use super::CommandLine;

const NAME: &str = "approval-authority";
const PLAIN_NAME: &str = "approval_authority";

#[derive(Args)]
#[command(after_help = "\
Examples:
  approval-authority completions bash > \\
    ~/.local/share/bash-completion/completions/approval-authority
  approval-authority completions zsh > ~/.zfunc/_approval-authority
  approval-authority completions fish > \\
    ~/.config/fish/completions/approval-authority.fish")]
pub(super) struct Completions {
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
    pub(super) fn run(self) -> Result<(), CommandFailure> {
        let shell = match self.shell {
            Shell::Bash => clap_complete::Shell::Bash,
            Shell::Zsh => clap_complete::Shell::Zsh,
            Shell::Fish => clap_complete::Shell::Fish,
        };
        // clap's script for bash loses all options if the binary's name has a dash
        // (clap-rs/clap#6421).
        let name = if matches!(self.shell, Shell::Bash) { PLAIN_NAME } else { NAME };
        // Written to memory first, because clap panics if it cannot write.
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut CommandLine::command(), name, &mut script);
        let script = String::from_utf8_lossy(&script);
        // The line ends with the name to complete.
        let script = script.replace(&format!(" {PLAIN_NAME}\n"), &format!(" {NAME}\n"));
        Ok(io::stdout().write_all(script.as_bytes())?)
    }
}

#[derive(Args)]
#[command(after_help = "\
Examples:
  approval-authority man | man -l -
  approval-authority man --dir /usr/local/share/man/man1")]
pub(super) struct Man {
    /// Write a page for every command into this directory.
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl Man {
    pub(super) fn run(self) -> Result<(), CommandFailure> {
        match self.dir {
            Some(dir) => {
                fs::create_dir_all(&dir)?;
                clap_mangen::generate_to(CommandLine::command(), dir)?;
            }
            None => {
                let mut page = Vec::new();
                clap_mangen::Man::new(CommandLine::command()).render(&mut page)?;
                io::stdout().write_all(&page)?;
            }
        }
        Ok(())
    }
}
