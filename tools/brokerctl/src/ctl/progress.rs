//! The progress line of long-running commands.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use super::table::bytes_text;

const INTERVAL: Duration = Duration::from_millis(200);
/// Operations that finish within this time show no progress line.
const SILENCE: Duration = Duration::from_millis(500);

/// A progress line on standard error, drawn only if that is a terminal.
#[derive(Debug)]
pub struct Progress {
    shown: bool,
    started: Instant,
    next: Instant,
    drawn: bool,
    /// The plural noun for the counted items.
    what: &'static str,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct State {
    records: u64,
    bytes: u64,
    /// The completed and total amounts for the progress bar, in any unit.
    share: Option<(u64, u64)>,
}

impl Progress {
    /// Starts the clock. `enabled` should be false if the command's output goes to the same terminal.
    pub fn new(wanted: bool) -> Progress {
        let now = Instant::now();
        Progress {
            shown: wanted && std::io::stderr().is_terminal(),
            started: now,
            next: now + SILENCE,
            drawn: false,
            what: "records",
            state: State::default(),
        }
    }

    /// Sets the noun for the counted items. The default is "records".
    pub fn counting(self, what: &'static str) -> Progress {
        Progress { what, ..self }
    }

    pub fn is_shown(&self) -> bool {
        self.shown
    }

    /// Adds completed items and their bytes.
    pub fn add(&mut self, records: u64, bytes: u64) {
        self.state.records += records;
        self.state.bytes += bytes;
    }

    pub fn set_share(&mut self, done: u64, all: u64) {
        self.state.share = Some((done, all));
    }

    /// Redraws the line if a redraw is due.
    pub fn draw(&mut self) {
        if !self.shown || Instant::now() < self.next {
            return;
        }
        let text = line(self.state, self.what, self.started.elapsed());
        // Progress output is best effort.
        let _ = write!(std::io::stderr(), "\r\x1b[K{text}");
        self.drawn = true;
        self.next = Instant::now() + INTERVAL;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.drawn {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}

fn line(state: State, what: &str, elapsed: Duration) -> String {
    let rate = (state.bytes as f64 / elapsed.as_secs_f64().max(0.001)) as u64;
    let mut text = format!("{} {what}  {}  {}/s", state.records, bytes_text(state.bytes), bytes_text(rate));
    if let Some((done, all)) = state.share
        && all > 0
    {
        let done = done.min(all);
        let filled = (done as u128 * 20 / u128::from(all)) as usize;
        let bar = "#".repeat(filled) + &".".repeat(20 - filled);
        text = format!("[{bar}] {:>3} %  {text}", done as u128 * 100 / u128::from(all));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_tells_counts_rate_and_share() {
        let state = State { records: 10, bytes: 3_000_000, share: Some((1, 4)) };
        assert_eq!(
            line(state, "records", Duration::from_secs(2)),
            "[#####...............]  25 %  10 records  3.0 MB  1.5 MB/s"
        );
        let unknown = State { share: None, ..state };
        assert_eq!(line(unknown, "records", Duration::from_secs(2)), "10 records  3.0 MB  1.5 MB/s");
        let over = State { share: Some((9, 4)), ..state };
        assert!(line(over, "records", Duration::from_secs(2)).contains("100 %"));
    }
}
