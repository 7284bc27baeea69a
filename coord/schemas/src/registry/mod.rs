//! The registry as a state machine: a change is decided as records, and only replaying a record changes the
//! state.
//!
//! | module | subject |
//! |---|---|
//! | `error` | error codes |
//! | [`subject`] | names and contexts |
//! | `settings` | configs and modes |
//! | `schema` | a stored schema |
//! | `record`, `plain` | the log's format, which is Confluent's; its fast path |
//! | `state` | replay |
//! | `ids` | the index by id |
//! | `queries` | lookups |
//! | `spellings` | the search for equivalent schemas with a different text |
//! | `changes`, `capacity`, `transfer`, `merge` | the rules for changes; the memory limit; import and export; merging two registries |
//! | `follow` | another registry's log, and the changes that follow it |
//! | `replica` | a copy of the state that follows the log |

mod capacity;
mod changes;
mod error;
mod follow;
mod ids;
mod merge;
mod plain;
mod queries;
mod record;
mod replica;
mod schema;
mod settings;
mod spellings;
mod state;
pub mod subject;
mod transfer;

pub use capacity::Overflow;
pub use changes::RequestedIdAndVersion;
pub use error::{Code, Error};
pub use follow::SourceLog;
pub use queries::{DeletedFilter, Selector};
pub use record::Record;
pub use replica::{Position, Replica};
pub use schema::{Fingerprint, Reference, Schema, Version, object_bytes};
pub use settings::{Compatibility, Config, Mode};
pub use state::State;
