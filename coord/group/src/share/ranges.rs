//! A run-length encoded map from offsets to values.

use std::ops::Range;

/// A value for each offset of an interval. Offsets at or beyond the end have the default value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ranges<T> {
    start: i64,
    /// The exclusive end and the value of each run. Ends are ascending, and adjacent values differ.
    runs: Vec<(i64, T)>,
}

impl<T: Copy + Default + PartialEq> Ranges<T> {
    /// An empty interval.
    pub fn new(start: i64) -> Self {
        Ranges { start, runs: Vec::new() }
    }

    /// The first offset.
    pub fn start(&self) -> i64 {
        self.start
    }

    /// The exclusive end offset.
    pub fn end(&self) -> i64 {
        self.runs.last().map_or(self.start, |(end, _)| *end)
    }

    pub fn run_count(&self) -> usize {
        self.runs.len()
    }

    /// The offset range and value of each run, in order.
    pub fn iter(&self) -> impl Iterator<Item = (Range<i64>, T)> {
        self.within(self.start..i64::MAX)
    }

    /// The runs that overlap `range`, clipped to it.
    pub fn within(&self, range: Range<i64>) -> impl Iterator<Item = (Range<i64>, T)> {
        let mut from = range.start.max(self.start);
        self.runs[self.position(from)..].iter().map_while(move |&(end, value)| {
            let run = std::mem::replace(&mut from, end)..end.min(range.end);
            (!run.is_empty()).then_some((run, value))
        })
    }

    /// Replaces the values of `range`, and extends the interval to its end. Offsets below the start are
    /// ignored.
    pub fn update(&mut self, range: Range<i64>, mut change: impl FnMut(Range<i64>, T) -> T) {
        let mut from = range.start.max(self.start);
        if from >= range.end {
            return;
        }
        if range.end > self.end() {
            match self.runs.last_mut() {
                Some((end, value)) if *value == T::default() => *end = range.end,
                _ => self.runs.push((range.end, T::default())),
            }
        }
        let (first, after) = (self.split(from), self.split(range.end));
        for (end, value) in &mut self.runs[first..after] {
            *value = change(std::mem::replace(&mut from, *end)..*end, *value);
        }
        let (mut kept, limit) = (first.saturating_sub(1), self.runs.len().min(after + 1));
        for next in first.max(1)..limit {
            kept += usize::from(self.runs[next].1 != self.runs[kept].1);
            self.runs[kept] = self.runs[next];
        }
        self.runs.drain(kept + 1..limit);
    }

    /// Drops the offsets below `start`.
    pub fn advance(&mut self, start: i64) {
        if start > self.start {
            self.runs.drain(..self.position(start));
            self.runs.shrink_to(16 + 4 * self.runs.len());
            self.start = start;
        }
    }

    /// Drops the first run if its value is `value`.
    pub fn skip(&mut self, value: T) {
        if let Some(&(end, _)) = self.runs.first().filter(|(_, first)| *first == value) {
            self.advance(end);
        }
    }

    /// Drops the offsets at or above `end`. If the start is above `end`, lowers it to `end`.
    pub fn truncate(&mut self, end: i64) {
        let kept = self.split(end);
        self.runs.truncate(kept);
        self.start = self.start.min(end);
    }

    fn position(&self, offset: i64) -> usize {
        self.runs.partition_point(|(end, _)| *end <= offset)
    }

    /// Splits the run that spans `offset`, if any. Returns the number of runs below `offset`.
    fn split(&mut self, offset: i64) -> usize {
        let index = self.position(offset);
        let begin = index.checked_sub(1).map_or(self.start, |before| self.runs[before].0);
        if offset <= begin || index == self.runs.len() {
            return index;
        }
        self.runs.insert(index, (offset, self.runs[index].1));
        index + 1
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn runs_agree_with_a_value_per_offset(steps in prop::collection::vec((0..8u8, 0..40i64, 1..10i64), 0..40)) {
            let (mut ranges, mut model, mut start) = (Ranges::<u8>::new(0), Vec::new(), 0);
            for (step, from, length) in steps {
                match step {
                    6 => {
                        ranges.advance(from);
                        start = start.max(from);
                        model.resize(model.len().max(from as usize), 0);
                    }
                    7 => {
                        ranges.truncate(from);
                        start = start.min(from);
                        model.truncate(from as usize);
                    }
                    _ => {
                        ranges.update(from..from + length, |_, value| (value + step) % 3);
                        model.resize(model.len().max((from + length) as usize), 0);
                        (from..from + length).for_each(|offset| model[offset as usize] = (model[offset as usize] + step) % 3);
                    }
                }
                let values: Vec<_> = ranges.iter().flat_map(|(run, value)| run.map(move |_| value)).collect();
                prop_assert_eq!((ranges.start(), &values[..]), (start, &model[start as usize..]));
                prop_assert_eq!(ranges.run_count(), values.chunk_by(|a, b| a == b).count());
            }
        }
    }
}
