//! Descriptions and offset resets for groups of all types; membership and committed offsets of consumer
//! groups.

mod classic;
mod describe;
mod member;
mod offsets;
mod reset;
mod share;
mod streams;

pub use classic::{ClassicMember, Subscription};
pub use describe::{GroupDescription, GroupListing, GroupMember};
pub use member::{Heartbeat, Member};
pub(crate) use member::{JOIN_EPOCH, LEAVE_EPOCH, is_fenced};
pub use offsets::{CommittedOffset, CommittedOffsets};
pub use reset::{PartitionReset, ResetPlan, ResetTarget};
pub use share::ShareConfigs;
