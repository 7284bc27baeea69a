//! Consumer groups.

mod classic;
mod describe;
mod member;
mod offsets;
mod reset;
mod streams;

pub use classic::{ClassicMember, Subscription};
pub use describe::{GroupDescription, GroupListing, GroupMember};
pub use member::{Heartbeat, Member};
pub use offsets::{Committed, CommittedOffsets};
pub use reset::{PartitionReset, ResetPlan, ResetTarget};
