//! Deterministic simulation of a whole cluster, in one thread and in virtual time.
//!
//! The broker's real controller, replication, coordinators and storage run on simulated disks and a simulated
//! network. A seed determines all events and faults, so a run replays exactly. Most invariants are checked
//! as events occur, and the others at the end of a run.
//!
//! | module | contents |
//! |---|---|
//! | `run` | One run, from its seed to its [`Report`] |
//! | `settings` | The parameters and timeouts of a run |
//! | `world` | The event loop that connects brokers, clients and the network |
//! | `process` | One incarnation of a broker: passes inputs to its shard and handles the shard's events |
//! | `shard` | A broker's disks, and the simulated host of the engine |
//! | `network`, `message` | Connections between brokers, and the message types |
//! | `client` | Producers, consumers, group members, ZooKeeper and schema registry clients, an admin client |
//! | `faults`, `data_loss` | Fault injection |
//! | `oracle`, `history`, `checks` | The invariants of metadata, replication and storage |
//! | `compaction`, `ownership`, `queues`, `schemas` | The invariants of compaction, groups and schemas |
//! | `streams`, `transactions`, `znodes` | The invariants of streams groups, transactions and znodes |
//! | `tiering` | The bucket, its restore points, and the restore that ends a run |
//! | `mirroring` | Two clusters, the link and the switches between them, and their invariants |
//! | `trace`, `random` | The trace of a run; the seeded random number generator |
//! | [`cli`] | The command line |

mod checks;
#[allow(clippy::disallowed_methods, reason = "reports the elapsed real time")]
pub mod cli;
mod client;
mod compaction;
mod data_loss;
mod faults;
mod history;
mod message;
mod mirroring;
mod network;
mod oracle;
mod ownership;
mod process;
mod queues;
mod random;
mod run;
mod schemas;
mod settings;
mod shard;
mod streams;
mod tiering;
mod trace;
mod transactions;
mod world;
mod znodes;

pub use oracle::Violation;
pub use run::{Report, run};
pub use settings::{Settings, Workload};
pub use trace::Trace;
