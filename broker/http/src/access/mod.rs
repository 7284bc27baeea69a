//! Authentication, ACLs and quotas of HTTP clients.

mod audit;
mod caller;
mod logins;
mod throttles;

pub(crate) use caller::TrafficClass;
pub use caller::{Caller, Port};
pub use logins::Logins;
pub use throttles::{THROTTLE_WAIT_MAX, Throttles, quota_exceeded};
