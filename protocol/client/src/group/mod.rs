//! Consumer groups.

mod describe;
mod member;
mod offsets;
mod reset;

pub use describe::{GroupDescription, GroupListing, GroupMember};
pub use member::{Heartbeat, Member};
pub use offsets::{Committed, CommittedOffsets};
pub use reset::{PartitionReset, ResetPlan, ResetTarget};
