//! The shard of each simulated broker: the broker's own controller, replication and hosted coordinators over storage's own store, on a disk that outlives its processes.
//!
//! | module | owns |
//! |---|---|
//! | [`logs`] | the disk, and what outlives a process |
//! | [`life`] | the tasks of one process, and the executor that runs them |
//! | [`host`] | what the shard is to the broker's replication |
//! | [`controller`], [`voters`] | what it is to the broker's controller |
//! | [`metadata`] | what it is to the broker's code that follows the metadata |
//! | [`coordinators`], [`transactions`], [`znodes`] | what it is to the broker's coordinators of groups and of transactions, and to the tree of znodes |
//! | [`cleaning`], [`scrub`] | compaction and the scrub |
//! | [`remote`] | what it is to tiered storage |
//! | [`moves`] | moves of replicas between data directories |
//! | [`damage`] | what faults do to its files |
//! | [`link`], [`asking`] | links to other brokers, and what is asked of them about transactions |
//! | [`event`] | what the shard tells of itself |
//! | [`known`], [`content`] | what the store has said of its logs, and what logs consist of |
//! | [`timers`] | virtual time for tasks |

mod asking;
mod cleaning;
mod content;
mod controller;
mod coordinators;
mod damage;
mod event;
mod host;
mod known;
mod life;
mod link;
mod logs;
mod metadata;
mod moves;
mod queues;
mod remote;
mod scrub;
#[cfg(test)]
mod tests;
mod timers;
mod transactions;
mod voters;
mod znodes;

pub use content::{Content, StoredBatch};
pub use event::{ClientRequest, Event};
pub use host::Shard;
pub use logs::Logs;
pub use timers::{Conditions, Timers};
