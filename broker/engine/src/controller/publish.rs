//! Publishes metadata changes to all shards, in order: all of them apply one batch before the next is sent.

use std::rc::Rc;
use std::sync::Arc;

use coord::metadata::{MetadataImage, MetadataRecord};

use super::ControllerError;
use super::host::ControllerHost;
use super::quorum::Quorum;

/// Applies the records on every shard, and waits for all of them.
pub(crate) async fn records_to_all_shards<H: ControllerHost>(
    shard: &Rc<H>,
    records: Arc<[MetadataRecord]>,
) -> Result<(), ControllerError> {
    let apply = move |shard: &Rc<H>| {
        let shard = Rc::clone(shard);
        async move { shard.apply_records(records).await }
    };
    shard.mesh().call_all(apply).await.into_iter().collect()
}

/// Replaces every shard's image with a snapshot, after this node has fallen behind the start of the quorum's
/// log.
pub(crate) async fn image_to_all_shards<H: ControllerHost>(
    shard: &Rc<H>,
    image: MetadataImage,
) -> Result<(), ControllerError> {
    // Drop deleted topics on all shards first: a recreated topic may need a directory that another shard is
    // still writing to.
    let next = Arc::new(image.clone());
    let drop_topics = move |shard: &Rc<H>| shard.drop_topics(next);
    shard.mesh().call_all(drop_topics).await.into_iter().collect::<Result<(), _>>()?;
    let apply = move |shard: &Rc<H>| {
        let shard = Rc::clone(shard);
        async move { shard.apply_image(image).await }
    };
    shard.mesh().call_all(apply).await.into_iter().collect()
}

/// Broadcasts the latest quorum leader and term to all shards whenever they change.
pub(crate) async fn broadcast_leadership<H: ControllerHost>(shard: Rc<H>, quorum: Rc<Quorum<H>>) {
    loop {
        let current = quorum.leadership();
        let update = move |shard: &Rc<H>| {
            shard.metadata().leadership.set(current);
            std::future::ready(())
        };
        shard.mesh().call_all(update).await;
        quorum.wait_for_leadership(move |next| next != current).await;
    }
}
