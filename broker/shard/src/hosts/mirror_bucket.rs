//! Opens the bucket that a mirror's `bucket.config` describes.

use std::error::Error;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker_bucket::{Location, ObjectBucket};
use broker_config::bucket_file::BucketFile;
use broker_engine::mirror::bucket::BucketHost;
use broker_engine::mirror::source::{SourceError, SourceFuture};
use broker_engine::replication::Host;
use broker_engine::share::ShareHost;
use futures::future::LocalBoxFuture;
use storage::MonotonicMs;
use storage::remote::Bucket;

use crate::shard::Shard;

pub(super) struct BucketSettings {
    pub shard: Rc<Shard>,
    /// The name of the file in `mirror_config_dir`.
    pub file: String,
}

impl BucketHost for BucketSettings {
    fn open(&self) -> SourceFuture<'_, (Rc<dyn Bucket>, Option<u64>)> {
        let (directory, file) = (self.shard.config().mirror_config_dir.clone(), self.file.clone());
        let opened = self.shard.offload(move || {
            let path = broker_mirror::config_file(directory.as_deref(), &file)?;
            open(&path).map_err(|error| SourceError::Misconfigured(format!("{}: {error}", path.display())))
        });
        Box::pin(async { opened.await.map(|(bucket, backup)| (Rc::new(bucket) as Rc<dyn Bucket>, backup)) })
    }

    fn now_ms(&self) -> MonotonicMs {
        Host::now_ms(&*self.shard)
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        Host::sleep(&*self.shard, duration)
    }
}

/// Runs off the shard, because it reads files, and because new threads inherit the CPU affinity.
fn open(path: &Path) -> Result<(ObjectBucket, Option<u64>), Box<dyn Error>> {
    let file = BucketFile::read(path)?;
    let backup = file.backup.map(|id| u64::from_str_radix(&id, 16)).transpose();
    let backup = backup.map_err(|_| "backup must be a hexadecimal id")?;
    let location = Location {
        url: &file.remote_url,
        endpoint: file.remote_endpoint.as_deref(),
        region: file.remote_region.as_deref(),
        credentials: &file.remote_credentials,
    };
    let bucket = ObjectBucket::open(location, file.restore_point_key_file.as_deref())?;
    ObjectBucket::start_threads(1)?;
    Ok((bucket, backup))
}
