//! The state that the hooks of one agent session share, as small files.
//!
//! The agent can change these files, so no permission depends on them. For the same reason errors
//! are ignored: without the files, calls are still gated, but not resumed or reported.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::payload::ToolCall;
use crate::environment::state_dir;

/// No hook runs when a session ends, so later sessions delete its files after this time.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);

const PENDING_PREFIX: &str = "pending-";
const WAITING_PREFIX: &str = "waiting-";
const WAITER_FILE: &str = "waiter";

pub(super) struct Session {
    /// `None` if the agent sends no session id, or the user has no home.
    directory: Option<PathBuf>,
}

/// A call that has consumed an approval, and whose result is not yet known.
#[derive(Serialize, Deserialize)]
pub(super) struct Running {
    pub(super) approval_id: String,
    /// The approvers' comments, kept for agents that pass text to the model only after the tool has
    /// run.
    pub(super) comments: String,
}

impl Session {
    pub(super) fn new(id: Option<&str>) -> Self {
        let directory = id.and_then(|id| Some(state_dir()?.join("hook").join(file_name(id))));
        Self { directory }
    }

    /// Records a request whose decision the model has yet to learn.
    pub(super) fn add_pending(&self, approval_id: &str) {
        self.write(&request_file(PENDING_PREFIX, approval_id), "");
    }

    /// The ids of these requests, oldest first.
    pub(super) fn pending(&self) -> Vec<String> {
        let mut ids = self.names_after(PENDING_PREFIX);
        ids.retain(|id| Uuid::try_parse(id).is_ok());
        ids.sort();
        ids
    }

    /// Removes a request. Of several processes, only one gets `true`.
    pub(super) fn take_pending(&self, approval_id: &str) -> bool {
        self.take(&request_file(PENDING_PREFIX, approval_id)).is_some()
    }

    /// Records that a call itself waits for a request, so `wake` must not announce the decision.
    /// Returns the name of the record, if it was written. Each call has its own, because identical
    /// calls wait for the same request.
    pub(super) fn add_waiting(&self, approval_id: &str) -> Option<String> {
        self.take_pending(approval_id);
        let record = format!("{approval_id}.{}", Uuid::new_v4());
        self.write(&request_file(WAITING_PREFIX, &record), "").then_some(record)
    }

    pub(super) fn take_waiting(&self, record: &str) -> bool {
        self.take(&request_file(WAITING_PREFIX, record)).is_some()
    }

    /// Takes the requests away from the calls that wait for them, and makes them pending.
    pub(super) fn adopt_waiting(&self) {
        for record in self.names_after(WAITING_PREFIX) {
            if let Some((approval_id, _)) = record.split_once('.')
                && self.take_waiting(&record)
            {
                self.add_pending(approval_id);
            }
        }
    }

    pub(super) fn add_running(&self, call: &ToolCall, running: &Running) {
        self.write(&running_file(call), &serde_json::json!(running).to_string());
    }

    pub(super) fn take_running(&self, call: &ToolCall) -> Option<Running> {
        serde_json::from_str(&self.take(&running_file(call))?).ok()
    }

    /// Makes this process the one that waits for decisions, and returns its id.
    pub(super) fn become_waiter(&self) -> String {
        let id = Uuid::new_v4().to_string();
        self.write(WAITER_FILE, &id);
        id
    }

    pub(super) fn has_other_waiter(&self, own_id: &str) -> bool {
        self.read(WAITER_FILE).is_some_and(|id| id != own_id)
    }

    /// The rest of each file name that starts with `prefix`.
    fn names_after(&self, prefix: &str) -> Vec<String> {
        let entries = self.directory.iter().flat_map(fs::read_dir).flatten().flatten();
        entries
            .filter_map(|entry| Some(entry.file_name().to_str()?.strip_prefix(prefix)?.to_owned()))
            .collect()
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.directory.as_ref()?.join(name)).ok()
    }

    fn take(&self, name: &str) -> Option<String> {
        let content = self.read(name)?;
        fs::remove_file(self.directory.as_ref()?.join(name)).ok()?;
        Some(content)
    }

    fn write(&self, name: &str, content: &str) -> bool {
        let Some(directory) = &self.directory else { return false };
        if !directory.exists() {
            self.delete_old_sessions();
            let _ = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        }
        fs::write(directory.join(name), content).is_ok()
    }

    fn delete_old_sessions(&self) {
        let parent = self.directory.as_ref().and_then(|directory| directory.parent());
        for session in parent.into_iter().flat_map(fs::read_dir).flatten().flatten() {
            let modified = session.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > RETENTION)) {
                let _ = fs::remove_dir_all(session.path());
            }
        }
    }
}

/// The id comes from the network, so it must not be able to name another directory.
fn request_file(prefix: &str, approval_id: &str) -> String {
    format!("{prefix}{}", approval_id.replace('/', ""))
}

fn running_file(call: &ToolCall) -> String {
    format!("running-{}", file_name(&call.key()))
}

/// A safe file name for a string of any length and content.
fn file_name(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(text))
}
