//! Producer ids are allocated to brokers in blocks, so that most new producers need no metadata change.

use coord_base::error::CoordError;
use coord_base::types::{BrokerId, ProducerId};

use super::Decision;
use crate::image::MetadataImage;
use crate::record::MetadataRecord;

/// Ids in a block, as in Kafka.
pub const PRODUCER_ID_BLOCK_SIZE: i64 = 1000;

/// A range of ids that one broker may assign, each once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub count: i64,
}

/// Allocates the next block of producer ids to a broker.
pub fn allocate_producer_ids(
    image: &MetadataImage,
    broker_id: BrokerId,
) -> Result<Decision<ProducerIdBlock>, CoordError> {
    let broker = image.broker(broker_id).ok_or(CoordError::BrokerIdNotRegistered(broker_id.0))?;
    let first = image.next_producer_id();
    let next_producer_id =
        first.checked_add(PRODUCER_ID_BLOCK_SIZE).ok_or(CoordError::ProducerIdsExhausted)?;
    let record =
        MetadataRecord::ProducerIds { broker_id, broker_epoch: broker.broker_epoch, next_producer_id };
    let block = ProducerIdBlock { first: ProducerId(first), count: PRODUCER_ID_BLOCK_SIZE };
    Ok(Decision { records: vec![record], reply: block })
}
