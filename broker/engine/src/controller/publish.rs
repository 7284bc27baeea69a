//! New records reach every shard, in order: the controller waits until all have taken one batch before it sends the next.

use std::rc::Rc;
use std::sync::Arc;

use coord::metadata::{MetadataImage, MetadataRecord};

use super::ControllerError;
use super::host::ControllerHost;
use super::quorum::Quorum;

/// Has every shard take the records; returns when all have.
pub async fn to_all_shards<H: ControllerHost>(
    shard: &Rc<H>,
    records: Arc<[MetadataRecord]>,
) -> Result<(), ControllerError> {
    let take = move |shard: &Rc<H>| {
        let shard = Rc::clone(shard);
        async move { shard.take_records(records).await }
    };
    shard.mesh().call_all(take).await.into_iter().collect()
}

/// Puts an image in the place of every shard's: this node had fallen behind what the quorum's log reaches back to.
pub async fn image_to_all_shards<H: ControllerHost>(
    shard: &Rc<H>,
    image: MetadataImage,
) -> Result<(), ControllerError> {
    // One shard may still be writing to a directory whose name a new topic needs on another one.
    let next = Arc::new(image.clone());
    let drop_topics = move |shard: &Rc<H>| shard.drop_topics(next);
    shard.mesh().call_all(drop_topics).await.into_iter().collect::<Result<(), _>>()?;
    let take = move |shard: &Rc<H>| {
        let shard = Rc::clone(shard);
        async move { shard.take_image(image).await }
    };
    shard.mesh().call_all(take).await.into_iter().collect()
}

/// Tells all shards who the active controller is, whenever that changes.
pub async fn tell_leadership<H: ControllerHost>(shard: Rc<H>, quorum: Rc<Quorum<H>>) {
    loop {
        let now = quorum.leadership();
        let tell = move |shard: &Rc<H>| {
            shard.metadata().leadership.set(now);
            std::future::ready(())
        };
        shard.mesh().call_all(tell).await;
        quorum.wait_for_leadership(move |next| next != now).await;
    }
}
