//! A whole cluster in one thread and in virtual time: the broker's own controller, replication, coordinators and storage, on simulated disks
//! and a simulated network, with faults drawn from a seed and invariants checked after every event. A seed replays exactly.
//!
//! | module | owns |
//! |---|---|
//! | `run` | one run, from its seed to its [`Report`] |
//! | `settings` | what a run is made of; time-outs |
//! | `world` | events in the order of virtual time; brokers, clients and network put together |
//! | `process` | one life of a broker: the real parts, and what connects them |
//! | `shard` | its partitions: logs and replicas |
//! | `network`, `message` | connections between brokers, and what goes over them |
//! | `client` | producers, consumers, members of groups, clients of ZooKeeper, an administrator |
//! | `faults`, `data_loss` | what goes wrong, and when |
//! | `oracle`, `history`, `cleaning`, `sharing`, `queues`, `streams`, `transactions`, `znodes`, `checks` | what must hold |
//! | `tiering` | the bucket, its restore points, and the restore that ends a run |
//! | `trace`, `random` | what is told of a run; chance |
//! | [`cli`] | the command line |

mod checks;
mod cleaning;
#[allow(clippy::disallowed_methods, reason = "it tells how long the runs took")]
pub mod cli;
mod client;
mod data_loss;
mod faults;
mod history;
mod message;
mod network;
mod oracle;
mod process;
mod queues;
mod random;
mod run;
mod schemas;
mod settings;
mod shard;
mod sharing;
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
