//! Transactions.

mod abort;
mod describe;
mod hanging;
mod producer;

pub use abort::{AbortError, AbortPlan, AbortRisk};
pub use describe::{TransactionDescription, TransactionListing};
pub use hanging::{DEFAULT_HANGING_IDLE_SECONDS, OpenTransaction};
pub use producer::TransactionalProducer;
