//! The server's responses that do not reach the client unchanged: those to the wrapper's own
//! requests, and the server's capabilities.

use std::{
    collections::{HashMap, HashSet},
    io::{self, Read, Seek, Write},
};

use parking_lot::Mutex;
use serde_json::Value;
use tempfile::SpooledTempFile;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::{
    response::{Response, key},
    task_extension,
};

/// The longest response that a task keeps.
pub(super) const MAX_RESULT_BYTES: usize = 4 * 1024 * 1024;

/// The response to a request of the wrapper.
pub(super) struct Reply {
    pub(super) response: Response,
    /// `None` if it is longer than [`MAX_RESULT_BYTES`].
    pub(super) line: Option<Vec<u8>>,
}

pub(super) struct Interceptor {
    /// The start of our request ids. The client never sees it, so it cannot use such an id.
    id_prefix: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sent_count: u64,
    /// Our requests without a response, by their id. Cancelled ones stay, because they can still
    /// get a response.
    open: HashMap<String, oneshot::Sender<Reply>>,
    /// The keys of the client's `server/discover` requests without a response.
    discoveries: HashSet<String>,
}

impl Interceptor {
    pub(super) fn new() -> Self {
        Self { id_prefix: format!("approvalctl-{}-", Uuid::new_v4()), state: Mutex::default() }
    }

    /// Whether the next line may concern us.
    pub(super) fn is_active(&self) -> bool {
        let state = self.state.lock();
        !state.open.is_empty() || !state.discoveries.is_empty()
    }

    /// The id for a request of the wrapper, and its future response.
    pub(super) fn expect_response(&self) -> (String, oneshot::Receiver<Reply>) {
        let (sender, reply) = oneshot::channel();
        let mut state = self.state.lock();
        state.sent_count += 1;
        let id = format!("{}{}", self.id_prefix, state.sent_count);
        state.open.insert(id.clone(), sender);
        (id, reply)
    }

    pub(super) fn expect_discovery(&self, id: &Value) {
        self.state.lock().discoveries.insert(key(id));
    }

    pub(super) fn is_own(&self, id: &Value) -> bool {
        id.as_str().is_some_and(|id| id.starts_with(&self.id_prefix))
    }

    /// Hands over the response to a request of the wrapper, unless nobody waits for it any more.
    pub(super) fn deliver(&self, response: Response, line: Option<Vec<u8>>) {
        let sender = response.id.as_str().and_then(|id| self.state.lock().open.remove(id));
        if let Some(sender) = sender {
            let _ = sender.send(Reply { response, line });
        }
    }

    /// Adds the extension for tasks to a line that answers `server/discover`.
    pub(super) fn amend(&self, id: &Value, line: &mut HeldLine) -> io::Result<()> {
        let is_discovery = self.state.lock().discoveries.remove(&key(id));
        if is_discovery
            && let Some(amended) = line.text()?.as_deref().and_then(task_extension::advertise)
        {
            *line = HeldLine::new();
            line.file.write_all(amended.as_bytes())?;
        }
        Ok(())
    }
}

/// A line of the server, until we know whom it is for.
pub(super) struct HeldLine {
    /// A long line goes to a temporary file without a name.
    pub(super) file: SpooledTempFile,
}

impl HeldLine {
    pub(super) fn new() -> Self {
        Self { file: SpooledTempFile::new(MAX_RESULT_BYTES) }
    }

    /// `None` if it is longer than [`MAX_RESULT_BYTES`].
    pub(super) fn text(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.file.is_rolled() {
            return Ok(None);
        }
        let mut text = Vec::new();
        self.file.rewind()?;
        self.file.read_to_end(&mut text)?;
        Ok(Some(text))
    }

    pub(super) fn copy_to(mut self, client: &mut impl Write) -> io::Result<()> {
        self.file.rewind()?;
        io::copy(&mut self.file, client).map(drop)
    }
}
