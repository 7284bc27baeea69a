//! Allocates producer ids from a per-shard block, and fetches a new block when it is exhausted.
//!
//! Ids that are unused at shutdown are discarded, which is harmless with 2^63 of them.

use std::cell::Cell;
use std::rc::Rc;

use coord::metadata::decide::ProducerIdBlock;
use coord::types::ProducerId;
use tokio::sync::Mutex;

use super::host::ControllerHost;
use super::{ControllerError, commands};

#[derive(Default)]
pub struct ProducerIds {
    block: Cell<Option<ProducerIdBlock>>,
    /// Held while the next block is fetched.
    refill: Mutex<()>,
}

impl ProducerIds {
    /// Returns an id that has never been allocated.
    pub async fn next<H: ControllerHost>(&self, shard: &Rc<H>) -> Result<ProducerId, ControllerError> {
        loop {
            if let Some(id) = self.take() {
                return Ok(id);
            }
            let _guard = self.refill.lock().await;
            if self.is_empty() {
                self.block.set(Some(commands::producer_id_block(shard).await?));
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.block.get().is_none_or(|block| block.count == 0)
    }

    fn take(&self) -> Option<ProducerId> {
        let block = self.block.get().filter(|block| block.count > 0)?;
        let rest = ProducerIdBlock { first: ProducerId(block.first.0 + 1), count: block.count - 1 };
        self.block.set(Some(rest));
        Some(block.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_yields_each_id_once() {
        let ids = ProducerIds::default();
        assert_eq!(ids.take(), None);
        ids.block.set(Some(ProducerIdBlock { first: ProducerId(7000), count: 3 }));
        let taken: Vec<i64> = std::iter::from_fn(|| ids.take()).map(|id| id.0).collect();
        assert_eq!(taken, [7000, 7001, 7002]);
        assert!(ids.is_empty());
    }
}
