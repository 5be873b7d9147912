//! `verify`: checks a receipt, without a server.

use std::{fs, path::PathBuf, process::ExitCode};

use approval_api::escape::Sentence;
use approval_core::evidence::{VerifyError, note::PublicKey, receipt::Receipt};
use clap::Args;

use crate::output::{plain, print_stderr};

const ALTERED: u8 = 1;
const CANNOT_VERIFY: u8 = 2;

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl verify receipt.json --key \"$(cat approvals.pub)\"")]
pub(crate) struct Verify {
    /// The receipt, from the inbox page or `approval-authority receipt`.
    file: PathBuf,
    /// A trusted public key, from `approval-authority key new`; can be repeated.
    #[arg(long = "key", value_name = "KEY", required = true, value_parser = PublicKey::parse)]
    keys: Vec<PublicKey>,
}

impl Verify {
    pub(crate) fn run(self) -> ExitCode {
        let text = match fs::read_to_string(&self.file) {
            Ok(text) => text,
            Err(error) => {
                let why = format!("{}: {error}", self.file.display());
                print_stderr(&format!("cannot verify: {}", Sentence(&why)));
                return CANNOT_VERIFY.into();
            }
        };
        let (report, code) = match Receipt::check(&text, &self.keys) {
            Ok(checked) => (checked.to_string(), 0),
            Err(error) => {
                let code = match error {
                    VerifyError::Altered(_) => ALTERED,
                    VerifyError::CannotVerify(_) => CANNOT_VERIFY,
                };
                (Sentence(&error.to_string()).to_string(), code)
            }
        };
        // If stdout is closed, the exit code still has the result.
        let _ = plain(&format!("{}\n", report.trim_end()));
        code.into()
    }
}
