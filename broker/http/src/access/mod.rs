//! Authentication, ACLs and quotas of HTTP clients.

mod caller;
mod logins;
mod throttles;

pub use caller::{Caller, Port, Traffic};
pub use logins::Logins;
pub use throttles::Throttles;
