//! The beginning and end of a job's output, in bounded memory.

/// Bytes kept from each end.
const KEPT: usize = 8 << 10;
/// The most bytes and lines shown from the end. With the summary they fit 1 KiB.
const TAIL_BYTES: usize = 600;
const TAIL_LINES: usize = 10;
const SUMMARY_CHARS: usize = 200;
const SUMMARY_BYTES: usize = 360;

/// Bytes of any length, of which the middle is dropped.
#[derive(Debug, Default)]
pub(super) struct Excerpt(Vec<u8>);

impl Excerpt {
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        // The slack keeps the cost linear when bytes come one at a time.
        if self.0.len() > 3 * KEPT {
            self.0.drain(KEPT..self.0.len() - KEPT);
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Removes control characters, and the terminal sequences that set colors or move the cursor.
fn plain(line: &str) -> String {
    let mut parts = line.split("\u{1b}[");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.filter_map(|part| Some(part.split_once(|c| matches!(c, '@'..='~'))?.1)));
    text.replace('\t', " ").replace(char::is_control, "")
}

/// The lines that are not blank, without control characters. Progress bars end theirs with `\r`.
pub(super) fn lines(text: &str) -> impl DoubleEndedIterator<Item = String> {
    let all = text.split(['\n', '\r']).map(plain);
    all.filter(|line| !line.trim().is_empty())
}

/// The beginning of the first line.
pub(super) fn summary(text: &str) -> String {
    let line = lines(text).next().unwrap_or_default();
    let mut line: String = line.trim().chars().take(SUMMARY_CHARS).collect();
    line.truncate(line.floor_char_boundary(SUMMARY_BYTES));
    line
}

/// The last lines, oldest first, without a first line that only repeats `summary`.
pub(super) fn tail(text: &str, summary: &str) -> String {
    let mut last: Vec<String> = lines(text).rev().take(TAIL_LINES).collect();
    last.pop_if(|first| first.trim() == summary);
    last.reverse();
    let tail = last.join("\n");
    match tail.len().checked_sub(TAIL_BYTES) {
        Some(excess @ 1..) => format!("…{}", &tail[tail.floor_char_boundary(excess)..]),
        _ => tail,
    }
}
