//! `verify`: checks a receipt, without a server.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use approval_api::{escape::Sentence, text_file};
use approval_evidence::{VerifyError, note::PublicKey, passkey::PasskeyList, receipt::Receipt};
use clap::Args;

use crate::output::{plain, print_stderr};

const ALTERED: u8 = 1;
const CANNOT_VERIFY: u8 = 2;

#[derive(Args)]
#[command(after_help = "\
Examples:
  approvalctl verify receipt.json --key \"$(cat evidence.pub)\"
  approvalctl verify receipt.json --key \"$(cat evidence.pub)\" --passkeys passkeys.json")]
pub(crate) struct Verify {
    /// The receipt, from the inbox page or `approval-authority receipt`.
    file: PathBuf,
    /// A trusted public key, from `approval-authority init` or `key new`; can be repeated.
    #[arg(long = "key", value_name = "KEY", required = true, value_parser = PublicKey::parse)]
    keys: Vec<PublicKey>,
    /// The approvers' public keys, from `approval-authority passkeys list --export`. Without them,
    /// whose passkey has signed a verdict is only the server's claim.
    #[arg(long, value_name = "FILE")]
    passkeys: Option<PathBuf>,
}

fn read(file: &Path) -> Result<String, String> {
    text_file::read(file).map_err(|error| format!("{}: {error}", file.display()))
}

impl Verify {
    fn read_files(&self) -> Result<(String, Option<PasskeyList>), String> {
        let passkeys = self
            .passkeys
            .as_deref()
            .map(|file| PasskeyList::parse(&read(file)?).map_err(|error| error.to_string()));
        Ok((read(&self.file)?, passkeys.transpose().map_err(|error| error.to_string())?))
    }

    pub(crate) fn run(self) -> ExitCode {
        let (text, passkeys) = match self.read_files() {
            Ok(files) => files,
            Err(why) => {
                print_stderr(&format!("cannot verify: {}", Sentence(&why)));
                return CANNOT_VERIFY.into();
            }
        };
        let (report, code) = match Receipt::check(&text, &self.keys, passkeys.as_ref()) {
            Ok(checked) => (checked.to_string(), 0),
            Err(error) => {
                let code = match error {
                    VerifyError::Altered(_) | VerifyError::Unconfirmed(_) => ALTERED,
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
