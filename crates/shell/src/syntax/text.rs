use std::ops::Range;

/// A string that knows where each of its bytes came from, however many levels of quoting were
/// removed. That lets a secret inside `ssh host "sh -c '…'"` be replaced in the original line.
#[derive(Debug, Clone, Default)]
pub(crate) struct Text {
    string: String,
    origins: Vec<Origin>,
}

#[derive(Debug, Clone, Copy)]
struct Origin {
    start: u32,
    end: u32,
    /// Part of an expansion such as `$HOME`, which is kept as written.
    expanded: bool,
}

impl Text {
    pub(crate) fn line(line: &str) -> Self {
        let origins = (0..).map(|start| Origin { start, end: start + 1, expanded: false });
        Self { string: line.to_owned(), origins: origins.take(line.len()).collect() }
    }

    /// Joins with spaces, as `eval` and `ssh` join their arguments.
    pub(crate) fn join<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut joined = Self::default();
        for part in parts {
            if let Some(&Origin { end, .. }) = joined.origins.last() {
                joined.string.push(' ');
                joined.origins.push(Origin { start: end, end, expanded: false });
            }
            joined.append(part, 0..part.len());
        }
        joined
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.string
    }

    pub(crate) fn len(&self) -> usize {
        self.string.len()
    }

    pub(crate) fn is_expanded(&self, at: usize) -> bool {
        self.origins.get(at).is_some_and(|origin| origin.expanded)
    }

    /// Whether the value is known before the line runs.
    pub(crate) fn is_literal(&self) -> bool {
        !self.origins.iter().any(|origin| origin.expanded)
    }

    pub(crate) fn slice(&self, range: Range<usize>) -> Self {
        let mut slice = Self::default();
        slice.append(self, range);
        slice
    }

    pub(crate) fn append(&mut self, source: &Self, range: Range<usize>) {
        self.string.push_str(&source.string[range.clone()]);
        self.origins.extend_from_slice(&source.origins[range]);
    }

    pub(crate) fn append_expansion(&mut self, source: &Self, range: Range<usize>) {
        let start = self.len();
        self.append(source, range);
        self.origins[start..].iter_mut().for_each(|origin| origin.expanded = true);
    }

    /// Appends the character for which the escape sequence at `range` of `source` stands.
    pub(crate) fn append_escaped(&mut self, character: char, source: &Self, range: Range<usize>) {
        let first = source.origins[range.start];
        let last = source.origins[range.end - 1];
        self.string.push(character);
        self.origins.resize(self.string.len(), Origin { start: first.start, ..last });
    }

    /// Replaces `\n` with a line break, as `printf` does.
    pub(crate) fn with_line_breaks(&self) -> Self {
        let mut text = Self::default();
        let mut copied = 0;
        for (at, escape) in self.string.match_indices("\\n") {
            text.append(self, copied..at);
            copied = at + escape.len();
            text.append_escaped('\n', self, at..copied);
        }
        text.append(self, copied..self.len());
        text
    }

    /// The part of the original line from which `range` came.
    pub(crate) fn span_of(&self, range: Range<usize>) -> Range<usize> {
        match &self.origins[range] {
            [] => 0..0,
            // Joined text can be out of order.
            [first, .., last] => {
                first.start.min(last.start) as usize..first.end.max(last.end) as usize
            }
            [only] => only.start as usize..only.end as usize,
        }
    }

    pub(crate) fn span(&self) -> Range<usize> {
        self.span_of(0..self.len())
    }

    /// Like [`Self::span`], but without the quotes in between.
    pub(crate) fn pieces(&self) -> Vec<Range<usize>> {
        let mut pieces: Vec<Range<usize>> = Vec::new();
        for origin in &self.origins {
            let start = origin.start as usize;
            let end = origin.end as usize;
            match pieces.last_mut() {
                Some(last) if start <= last.end => last.end = last.end.max(end),
                _ => pieces.push(start..end),
            }
        }
        pieces
    }
}
