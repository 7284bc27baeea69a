//! Merges the records of several partitions by timestamp, forward or backward from given positions.
//!
//! The merge needs the next record of every partition to pick the earliest (or latest) one. After a timeout,
//! it emits the buffered records, and only the order within each partition is guaranteed. Records are never
//! skipped or duplicated, because a partition's position does not advance past a match that has not been
//! emitted.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use broker_runtime::join_all;
use coord::metadata::TopicImage;

use super::fetch::{Keep, Piece, Reader, Wanted};
use super::filter::Filter;
use super::shown::{Form, Shown};
use broker_http::kafka;
use broker_http::kafka::Operator;
use broker_http::kafka::Positions;

/// After this time, a search returns a partial page with its positions, from which the client can continue.
const PATIENCE: Duration = Duration::from_secs(2);
/// After this time, a search ends even in the middle of a window.
const PATIENCE_MAX: Duration = Duration::from_secs(10);
/// In a backward search, the window grows by this factor if the previous one took less than `FAST_WINDOW`.
const GROWTH: i64 = 4;
const QUICK: Duration = Duration::from_millis(300);
/// The lower bound of the per-fetch match limit in a forward search.
const AHEAD_MIN: usize = 16;
/// A page ends with the record that reaches this size.
const PAGE_BYTES: usize = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Toward newer records.
    Ahead,
    /// Toward older records.
    Back,
}

/// The search state of one partition.
#[derive(Debug)]
pub struct Lane {
    partition: i32,
    /// The offset at which the search started.
    origin: i64,
    /// The scan boundary. Forward: offsets below it have been scanned. Backward: offsets from it on.
    reached: i64,
    /// Matches that have not been emitted yet, in search order.
    found: VecDeque<Shown>,
    /// Whether no further records can be read in this direction.
    is_done: bool,
    /// The round in which the cursor last advanced. The longest-waiting partitions come first in a fetch.
    turn: u32,
    /// The log start offset, for a backward search.
    start: i64,
    window: Option<Window>,
    window_offsets: i64,
}

/// An offset range that a backward search scans in ascending order.
#[derive(Debug)]
struct Window {
    from: i64,
    next: i64,
    found: VecDeque<Shown>,
    begun: Instant,
}

impl Lane {
    /// A cursor that reads forward from `offset`.
    pub fn ahead(partition: i32, offset: i64) -> Lane {
        Lane {
            partition,
            origin: offset,
            reached: offset,
            found: VecDeque::new(),
            is_done: false,
            turn: 0,
            start: 0,
            window: None,
            window_offsets: 0,
        }
    }

    /// A cursor that reads backward from `end` (exclusive) to `start`.
    pub fn back(partition: i32, start: i64, end: i64) -> Lane {
        Lane { start, is_done: end <= start, ..Lane::ahead(partition, end) }
    }

    fn is_hungry(&self) -> bool {
        self.found.is_empty() && !self.is_done
    }

    /// Returns the range to fetch next, opening a new window if necessary.
    fn wanted(&mut self, direction: Direction) -> Wanted {
        let partition = self.partition;
        if direction == Direction::Ahead {
            return Wanted { partition, from: self.reached, until: i64::MAX };
        }
        let from = self.reached.saturating_sub(self.window_offsets).max(self.start);
        let window = self.window.get_or_insert_with(|| Window {
            from,
            next: from,
            found: VecDeque::new(),
            begun: Instant::now(),
        });
        Wanted { partition, from: window.next, until: self.reached }
    }

    /// Advances the cursor with the result of a scan.
    fn take(&mut self, piece: Piece, limit: usize) {
        let Some(mut window) = self.window.take() else {
            self.reached = piece.next;
            self.found = piece.found;
            self.is_done = piece.is_end;
            return;
        };
        window.next = piece.next;
        window.found.extend(piece.found);
        let surplus = window.found.len().saturating_sub(limit);
        window.found.drain(..surplus);
        if piece.next < self.reached && !piece.is_end {
            self.window = Some(window);
            return;
        }
        // The dropped matches are older, and will be scanned again for the next page.
        self.reached = match window.found.front() {
            Some(first) if surplus > 0 => first.offset,
            _ => window.from,
        };
        self.found = window.found.into_iter().rev().collect();
        self.is_done = self.reached <= self.start;
        if window.begun.elapsed() < QUICK {
            self.window_offsets = self.window_offsets.saturating_mul(GROWTH);
        }
    }

    /// The offset at which the next page in this direction starts.
    fn position(&self, direction: Direction) -> i64 {
        match (self.found.front(), direction) {
            (Some(next), Direction::Ahead) => next.offset,
            (Some(next), Direction::Back) => next.offset + 1,
            (None, _) => self.reached,
        }
    }
}

/// The parameters of a search.
pub struct Search<'a> {
    pub operator: Operator<'a>,
    pub topic: &'a TopicImage,
    pub filter: &'a Filter,
    pub direction: Direction,
    /// The maximum number of records in the page.
    pub limit: usize,
}

/// One page of search results.
#[derive(Debug, Default)]
pub struct Found {
    /// In search order.
    pub records: Vec<Shown>,
    /// The size of `records` as JSON.
    bytes: usize,
    /// The positions from which to page toward newer records.
    pub after: Positions,
    /// The positions from which to page toward older records.
    pub before: Positions,
    /// Whether there are currently no more records in the search direction.
    pub is_complete: bool,
    pub records_seen: u64,
    pub bytes_seen: u64,
    /// Errors by partition.
    pub errors: BTreeMap<i32, String>,
}

impl Search<'_> {
    /// Searches until the page is full, all partitions are exhausted, or the search times out.
    pub async fn run(&self, mut lanes: Vec<Lane>) -> Found {
        let begun = Instant::now();
        let mut found = Found::default();
        let window_offsets = (self.limit / lanes.len().max(1)).max(1) as i64;
        lanes.iter_mut().for_each(|lane| lane.window_offsets = window_offsets);
        // Every cursor needs a first record, but together they supply only `limit`.
        let ahead_max = (2 * window_offsets as usize).max(AHEAD_MIN).min(self.limit);
        for turn in 1.. {
            let (is_late, is_over) = (begun.elapsed() >= PATIENCE, begun.elapsed() >= PATIENCE_MAX);
            // A partly scanned window yields no records, so it continues until the hard timeout.
            let goes_on =
                |lane: &&mut Lane| lane.is_hungry() && (!is_late || lane.window.is_some() && !is_over);
            let hungry: Vec<&mut Lane> = lanes.iter_mut().filter(goes_on).collect();
            if hungry.is_empty() {
                if !self.emit(&mut lanes, &mut found, is_late) {
                    break;
                }
                continue;
            }
            self.feed(hungry, turn, ahead_max, &mut found).await;
            // Lets other requests on this thread run.
            tokio::task::yield_now().await;
        }
        found.is_complete = lanes.iter().all(|lane| lane.is_done && lane.found.is_empty());
        let reached = lanes.iter().map(|lane| (lane.partition, lane.position(self.direction))).collect();
        let origins = lanes.iter().map(|lane| (lane.partition, lane.origin)).collect();
        (found.before, found.after) = match self.direction {
            Direction::Ahead => (origins, reached),
            Direction::Back => (reached, origins),
        };
        found
    }

    /// Emits records while the next one can be determined. Returns whether another fetch is needed.
    fn emit(&self, lanes: &mut [Lane], found: &mut Found, takes_what_is_known: bool) -> bool {
        while found.records.len() < self.limit && found.bytes < PAGE_BYTES {
            if !takes_what_is_known && lanes.iter().any(Lane::is_hungry) {
                return true;
            }
            let heads = lanes.iter_mut().filter(|lane| !lane.found.is_empty());
            let time = |lane: &&mut Lane| lane.found.front().map(|next| next.timestamp);
            let next = match self.direction {
                Direction::Ahead => heads.min_by_key(time),
                Direction::Back => heads.max_by_key(time),
            };
            let Some(record) = next.and_then(|lane| lane.found.pop_front()) else { return false };
            found.bytes += record.content.as_ref().map_or(0, Vec::len);
            found.records.push(record);
        }
        false
    }

    /// Fetches the next range of each cursor, from all leaders concurrently.
    async fn feed(&self, mut hungry: Vec<&mut Lane>, turn: u32, ahead_max: usize, found: &mut Found) {
        hungry.sort_by_key(|lane| lane.turn);
        let mut by_leader: BTreeMap<Option<i32>, Vec<Wanted>> = BTreeMap::new();
        for lane in &mut hungry {
            let leader = kafka::leader(self.topic, lane.partition);
            by_leader.entry(leader).or_default().push(lane.wanted(self.direction));
        }
        let keep = match self.direction {
            Direction::Ahead => Keep::First(ahead_max),
            Direction::Back => Keep::Last(self.limit),
        };
        let asked = by_leader.iter().map(|(leader, wanted)| async move {
            let leader = leader.ok_or("the partition has no leader")?;
            let reader = Reader {
                operator: self.operator,
                topic: &self.topic.name,
                filter: self.filter,
                form: Form::Short,
                keep,
            };
            reader.fetch(leader, wanted).await.map_err(|error| error.to_string())
        });
        let answers = join_all(asked).await;
        for (wanted, answer) in by_leader.values().zip(answers) {
            let (mut pieces, error) = match answer {
                Ok(pieces) => (pieces, "the leader did not respond".to_owned()),
                Err(error) => (Vec::new(), error),
            };
            for wanted in wanted {
                let lane = hungry.iter_mut().find(|lane| lane.partition == wanted.partition);
                let lane = lane.expect("every range has a cursor");
                let Some(at) = pieces.iter().position(|piece| piece.partition == wanted.partition) else {
                    lane.is_done = true;
                    found.errors.insert(wanted.partition, error.clone());
                    continue;
                };
                let piece = pieces.swap_remove(at);
                found.records_seen += piece.records_seen;
                found.bytes_seen += piece.bytes_seen;
                if let Some(error) = &piece.error {
                    found.errors.insert(wanted.partition, error.clone());
                }
                if piece.next > wanted.from {
                    lane.turn = turn;
                } else if piece.error.is_some() {
                    lane.is_done = true;
                    continue;
                }
                lane.take(piece, self.limit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(offset: i64) -> Shown {
        Shown {
            offset,
            timestamp: offset,
            content: None,
            _memory: broker_http::limits::account::take(0).unwrap(),
        }
    }

    fn piece(next: i64, is_end: bool, offsets: impl IntoIterator<Item = i64>) -> Piece {
        let found = offsets.into_iter().map(shown).collect();
        Piece {
            partition: 0,
            next,
            is_end,
            found,
            records_seen: 0,
            bytes_seen: 0,
            error: None,
            shortage: None,
        }
    }

    #[test]
    fn going_ahead_nothing_is_passed_over_that_was_not_taken() {
        let mut lane = Lane::ahead(0, 5);
        assert_eq!(lane.wanted(Direction::Ahead), Wanted { partition: 0, from: 5, until: i64::MAX });
        lane.take(piece(20, false, [7, 9]), 10);
        assert_eq!(lane.position(Direction::Ahead), 7);
        lane.found.clear();
        assert_eq!((lane.position(Direction::Ahead), lane.is_hungry()), (20, true));
        lane.take(piece(20, true, []), 10);
        assert!(lane.is_done);
    }

    #[test]
    fn going_back_windows_grow_and_their_latest_records_come_first() {
        let mut lane = Lane::back(0, 10, 100);
        lane.window_offsets = 5;
        assert_eq!(lane.wanted(Direction::Back), Wanted { partition: 0, from: 95, until: 100 });
        lane.take(piece(97, false, [95, 96]), 3);
        assert!(lane.is_hungry(), "the window is unfinished");
        assert_eq!(lane.wanted(Direction::Back), Wanted { partition: 0, from: 97, until: 100 });
        lane.take(piece(100, true, [97, 99]), 3);
        let offsets: Vec<i64> = lane.found.iter().map(|next| next.offset).collect();
        assert_eq!((offsets, lane.position(Direction::Back)), (vec![99, 97, 96], 100));
        lane.found.clear();
        assert_eq!(lane.position(Direction::Back), 96, "offset 95 has not been emitted");
        assert_eq!(lane.wanted(Direction::Back), Wanted { partition: 0, from: 76, until: 96 });
        lane.take(piece(96, false, []), 3);
        assert_eq!(lane.wanted(Direction::Back), Wanted { partition: 0, from: 10, until: 76 });
        lane.take(piece(76, false, [10]), 3);
        assert_eq!((lane.position(Direction::Back), lane.is_done), (11, true));
    }
}
