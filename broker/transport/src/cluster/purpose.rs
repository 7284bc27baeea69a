//! The kinds of links.

/// What a link is for. Its two ends agree on it in the beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// Messages of the metadata quorum, from the dialer to the acceptor; each frame is one.
    Quorum,
    /// Requests of the dialer to the active controller, and its answers.
    Control,
    /// Batches from a leader's shard to a follower's node, and acknowledgements.
    Replication,
    /// What coordinators of transactions and leaders of partitions ask of each other, and the answers.
    Transactions,
    /// What operators ask of a node through the console of another one, and the answers. Nodes of version 1 do not take such links.
    Console,
    /// ZooKeeper's clients of the dialer, for the node that has the tree. Nodes of version 1 do not take such links.
    Znodes,
    /// Records that a damaged replica asks of another one. Used from format version 2 on.
    Repair,
}

impl Purpose {
    /// All of them.
    pub const ALL: [Purpose; 7] = [
        Purpose::Quorum,
        Purpose::Control,
        Purpose::Replication,
        Purpose::Transactions,
        Purpose::Console,
        Purpose::Znodes,
        Purpose::Repair,
    ];

    pub(super) fn wire(self) -> u8 {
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

    pub(super) fn from_wire(number: u8) -> Option<Purpose> {
        Purpose::ALL.into_iter().find(|purpose| purpose.wire() == number)
    }
}
