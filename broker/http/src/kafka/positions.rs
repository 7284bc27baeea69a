//! A reader's offset in each partition, in the text format `0:15,1:20`.

use std::collections::BTreeMap;
use std::fmt;

use crate::http::Response;

/// An offset for each partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Positions(BTreeMap<i32, i64>);

impl Positions {
    /// Parses the format of [`fmt::Display`].
    pub fn parse(text: &str) -> Result<Positions, Response> {
        let position = |part: &str| {
            let (partition, offset) = part.split_once(':')?;
            let (partition, offset) = (partition.parse().ok()?, offset.parse().ok()?);
            (partition >= 0 && offset >= 0).then_some((partition, offset))
        };
        let parsed: Option<BTreeMap<i32, i64>> = text.split(',').map(position).collect();
        let invalid = || {
            Response::error(
                400,
                format!("invalid positions {text:?}; expected PARTITION:OFFSET pairs such as 0:15,1:20"),
            )
        };
        parsed.map(Positions).ok_or_else(invalid)
    }

    /// The offset of a partition.
    pub fn get(&self, partition: i32) -> Option<i64> {
        self.0.get(&partition).copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = (i32, i64)> + '_ {
        self.0.iter().map(|(partition, offset)| (*partition, *offset))
    }
}

impl FromIterator<(i32, i64)> for Positions {
    fn from_iter<T: IntoIterator<Item = (i32, i64)>>(positions: T) -> Self {
        Positions(positions.into_iter().collect())
    }
}

impl fmt::Display for Positions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (partition, offset)) in self.0.iter().enumerate() {
            write!(f, "{}{partition}:{offset}", if index == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip_and_invalid_text_is_rejected() {
        let positions: Positions = [(3, i64::MAX), (0, 15)].into_iter().collect();
        let text = positions.to_string();
        assert_eq!(text, "0:15,3:9223372036854775807");
        assert_eq!(Positions::parse(&text), Ok(positions));
        for invalid in ["", "0", "0:", ":1", "0:-1", "-1:0", "0:1,", "0:99999999999999999999", "a:b"] {
            assert_eq!(Positions::parse(invalid).expect_err(invalid).status, 400);
        }
    }
}
