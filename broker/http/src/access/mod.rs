//! Authentication, ACLs and quotas of HTTP clients.

mod audit;
mod caller;
mod logins;
mod throttles;

pub use caller::{Caller, Port, Traffic};
pub use logins::Logins;
pub use throttles::{THROTTLE_WAIT_MAX, Throttles, quota_exceeded};
