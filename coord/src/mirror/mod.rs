//! The rules of copying another cluster, without I/O. Mirrors and `brokerctl migrate` share them.

pub mod access;
pub mod acls;
pub mod batches;
pub mod compare;
pub mod configs;
pub mod groups;
mod pattern;
mod pending_cut;
mod producer_ids;
mod selection;
mod status;
mod step;
mod switch_offsets;

pub use configs::SourceConfig;
pub use pattern::Pattern;
pub use pending_cut::{PendingCut, Reach};
pub use producer_ids::ProducerIdMap;
pub use selection::{CHECKPOINT_GROUP, DIVERGED_SUFFIX, Selection};
pub use status::PartitionStatus;
pub use step::{LogPosition, OffsetWrite, Step, StepReport};
pub use switch_offsets::SwitchOffsets;
