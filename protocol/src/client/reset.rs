//! Where resetting a group's offsets leads, in one partition: pure computation.

/// What is known of a partition before a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Known {
    /// What the group has committed.
    pub committed: Option<i64>,
    /// The first offset that is there.
    pub start: i64,
    /// The end.
    pub end: i64,
}

/// Where a partition's committed offset should go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// To an offset.
    Offset(i64),
    /// So far forwards, or, if negative, backwards.
    Shift(i64),
    /// To the first record of a time, which the broker has found; `None`: all records are older.
    Time(Option<i64>),
}

/// A partition of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The new offset; `None`: it stays.
    pub new: Option<i64>,
    /// What a person should know about it.
    pub note: &'static str,
}

/// Where `target` leads in a partition: never to where there is no record.
pub fn step(target: Target, known: Known) -> Step {
    let wanted = match (target, known.committed) {
        (Target::Offset(offset), _) => offset,
        (Target::Shift(by), Some(committed)) => committed.saturating_add(by),
        (Target::Shift(_), None) => return Step { new: None, note: "no committed offset: unchanged" },
        (Target::Time(Some(offset)), _) => offset,
        (Target::Time(None), _) => {
            return Step { new: Some(known.end), note: "all records are older: reset to latest" };
        }
    };
    let new = wanted.clamp(known.start, known.end);
    let note = match wanted {
        wanted if wanted < known.start => "before the log start offset: reset to earliest",
        wanted if wanted > known.end => "after the log end offset: reset to latest",
        _ if known.committed == Some(new) => "already at this offset",
        _ => "",
    };
    Step { new: Some(new), note }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: Known = Known { committed: Some(50), start: 10, end: 100 };

    #[test]
    fn a_step_never_leads_to_where_no_record_is() {
        for (target, new) in [
            (Target::Offset(70), Some(70)),
            (Target::Offset(0), Some(10)),
            (Target::Offset(i64::MAX), Some(100)),
            (Target::Shift(-20), Some(30)),
            (Target::Shift(i64::MIN), Some(10)),
            (Target::Shift(i64::MAX), Some(100)),
            (Target::Time(Some(42)), Some(42)),
            (Target::Time(None), Some(100)),
        ] {
            assert_eq!(step(target, KNOWN).new, new, "{target:?}");
        }
    }

    #[test]
    fn what_was_never_committed_cannot_be_shifted_but_set() {
        let fresh = Known { committed: None, ..KNOWN };
        assert_eq!(step(Target::Shift(5), fresh).new, None);
        assert_eq!(step(Target::Offset(20), fresh), Step { new: Some(20), note: "" });
        assert_eq!(step(Target::Offset(50), KNOWN).note, "already at this offset");
    }
}
