//! The parameters of DescribeConnections, for the broker and its clients.

use std::str::FromStr;

/// The maximum number of connections in a response.
pub const CONNECTIONS_MAX: usize = 1000;

/// What connections are sorted by, largest first. The discriminant is the request's `sort_by`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ConnectionOrder {
    /// Received and sent bytes.
    #[default]
    Bytes = 0,
    Received = 1,
    Sent = 2,
    /// The total throttle time.
    Throttled = 3,
    Age = 4,
}

impl ConnectionOrder {
    const NAMES: [(Self, &str); 5] = [
        (Self::Bytes, "bytes"),
        (Self::Received, "received"),
        (Self::Sent, "sent"),
        (Self::Throttled, "throttled"),
        (Self::Age, "age"),
    ];

    pub fn from_wire(sort_by: i8) -> Option<Self> {
        Self::NAMES.into_iter().map(|(order, _)| order).find(|order| *order as i8 == sort_by)
    }
}

/// A name that is not that of a [`ConnectionOrder`].
#[derive(Debug, thiserror::Error)]
#[error("sort must be bytes, received, sent, throttled or age, got {0:?}")]
pub struct UnknownOrder(String);

impl FromStr for ConnectionOrder {
    type Err = UnknownOrder;

    fn from_str(text: &str) -> Result<Self, UnknownOrder> {
        let found = Self::NAMES.into_iter().find(|(_, name)| *name == text);
        found.map(|(order, _)| order).ok_or_else(|| UnknownOrder(text.to_owned()))
    }
}
