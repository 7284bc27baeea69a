//! The progress line of long-running commands.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use protocol::status::StatusLine;

use super::table::bytes_text;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// Operations that finish within this time show no progress line.
const INITIAL_DELAY: Duration = Duration::from_millis(500);

/// A progress line on standard error, drawn only if that is a terminal.
#[derive(Debug)]
pub(crate) struct Progress {
    shown: bool,
    started: Instant,
    next_draw: Instant,
    status: StatusLine,
    /// The plural noun for the counted items.
    unit: &'static str,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct State {
    records: u64,
    bytes: u64,
    /// The completed and total amounts for the progress bar, in any unit.
    fraction: Option<(u64, u64)>,
}

impl Progress {
    /// Starts the clock. `enabled` should be false if the command's output goes to the same terminal.
    pub(crate) fn new(enabled: bool) -> Progress {
        let now = Instant::now();
        Progress {
            shown: enabled && std::io::stderr().is_terminal(),
            started: now,
            next_draw: now + INITIAL_DELAY,
            status: StatusLine::default(),
            unit: "records",
            state: State::default(),
        }
    }

    /// Sets the noun for the counted items. The default is "records".
    pub(crate) fn with_unit(self, unit: &'static str) -> Progress {
        Progress { unit, ..self }
    }

    pub(crate) fn is_shown(&self) -> bool {
        self.shown
    }

    /// Adds completed items and their bytes.
    pub(crate) fn add(&mut self, records: u64, bytes: u64) {
        self.state.records += records;
        self.state.bytes += bytes;
    }

    pub(crate) fn set_fraction(&mut self, done: u64, total: u64) {
        self.state.fraction = Some((done, total));
    }

    /// Redraws the line if a redraw is due.
    pub(crate) fn draw(&mut self) {
        if !self.shown || Instant::now() < self.next_draw {
            return;
        }
        self.status.draw(&line(self.state, self.unit, self.started.elapsed()));
        self.next_draw = Instant::now() + REDRAW_INTERVAL;
    }
}

fn line(state: State, unit: &str, elapsed: Duration) -> String {
    let rate = (state.bytes as f64 / elapsed.as_secs_f64().max(0.001)) as u64;
    let mut text = format!("{} {unit}  {}  {}/s", state.records, bytes_text(state.bytes), bytes_text(rate));
    if let Some((done, total)) = state.fraction
        && total > 0
    {
        let done = done.min(total);
        let filled = (done as u128 * 20 / u128::from(total)) as usize;
        let bar = "#".repeat(filled) + &".".repeat(20 - filled);
        text = format!("[{bar}] {:>3} %  {text}", done as u128 * 100 / u128::from(total));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_shows_counts_rate_and_percentage() {
        let state = State { records: 10, bytes: 3_000_000, fraction: Some((1, 4)) };
        assert_eq!(
            line(state, "records", Duration::from_secs(2)),
            "[#####...............]  25 %  10 records  3.0 MB  1.5 MB/s"
        );
        let unknown = State { fraction: None, ..state };
        assert_eq!(line(unknown, "records", Duration::from_secs(2)), "10 records  3.0 MB  1.5 MB/s");
        let over = State { fraction: Some((9, 4)), ..state };
        assert!(line(over, "records", Duration::from_secs(2)).contains("100 %"));
    }
}
