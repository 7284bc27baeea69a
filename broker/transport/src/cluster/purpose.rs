//! The kinds of links.

/// The kind of traffic on a link, agreed in the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// Metadata quorum messages from the dialer to the acceptor, one per frame.
    Quorum,
    /// Requests from the dialer to the active controller, and their responses.
    Control,
    /// Batches from a leader's shard to a follower's node, and acknowledgements.
    Replication,
    /// Requests and responses between transaction coordinators and partition leaders. Consumer lag, share
    /// groups, tiered storage and the schema registry use these links too.
    Transactions,
    /// Kafka requests that are forwarded to another node, requests for its metrics and security settings,
    /// and their responses. Releases that support only format version 1 do not accept these links.
    Console,
    /// Traffic of the dialer's ZooKeeper clients, forwarded to the node that hosts the tree. Releases that
    /// support only format version 1 do not accept these links.
    Znodes,
    /// Records that a damaged replica requests from another replica, which requires format version 2, and
    /// replica sizes for rebalancing.
    Repair,
}

impl Purpose {
    pub const ALL: [Purpose; 7] = [
        Purpose::Quorum,
        Purpose::Control,
        Purpose::Replication,
        Purpose::Transactions,
        Purpose::Console,
        Purpose::Znodes,
        Purpose::Repair,
    ];

    pub(super) fn to_wire(self) -> u8 {
        match self {
            Purpose::Quorum => 1,
            Purpose::Control => 2,
            Purpose::Replication => 3,
            Purpose::Transactions => 4,
            Purpose::Console => 5,
            Purpose::Znodes => 6,
            Purpose::Repair => 7,
        }
    }

    pub(super) fn from_wire(code: u8) -> Option<Purpose> {
        Purpose::ALL.into_iter().find(|purpose| purpose.to_wire() == code)
    }
}
