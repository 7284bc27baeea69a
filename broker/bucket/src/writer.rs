//! Writes objects, with checksum headers if the bucket requires them.
//!
//! S3 buckets with Object Lock reject a write without a checksum, and some S3-compatible servers reject one
//! that has it. So checksums are sent from the first such rejection on. They cost no CPU time, because the
//! signature needs the same SHA-256.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, MultipartUpload, ObjectStore, ObjectStoreExt};

/// The clients for the writes to one bucket.
#[derive(Debug)]
pub(crate) struct Writer {
    plain: Arc<dyn ObjectStore>,
    /// Only for S3.
    checksummed: Option<Arc<dyn ObjectStore>>,
    requires_checksums: AtomicBool,
}

impl Writer {
    pub(crate) fn new(plain: Arc<dyn ObjectStore>, checksummed: Option<Arc<dyn ObjectStore>>) -> Self {
        Writer { plain, checksummed, requires_checksums: AtomicBool::new(false) }
    }

    fn client(&self) -> &dyn ObjectStore {
        &**self.checksummed.as_ref().filter(|_| self.requires_checksums.load(Relaxed)).unwrap_or(&self.plain)
    }

    pub(crate) async fn put(&self, path: &Path, bytes: Bytes) -> Result<(), Error> {
        let had_checksum = self.requires_checksums.load(Relaxed);
        match self.client().put(path, bytes.clone().into()).await {
            Err(error) if self.note_error(&error) && !had_checksum => {
                self.client().put(path, bytes.into()).await
            }
            result => result,
        }
        .map(drop)
    }

    /// The upload keeps the current checksum mode. Pass errors of its parts to
    /// [`note_error`](Self::note_error).
    pub(crate) async fn begin_upload(&self, path: &Path) -> Result<Box<dyn MultipartUpload>, Error> {
        self.client().put_multipart(path).await
    }

    /// Enables checksums if the error demands them, and returns whether it does.
    pub(crate) fn note_error(&self, error: &Error) -> bool {
        // AWS has no error code for this. Its message names the header, as do those of other servers.
        let is_required =
            self.checksummed.is_some() && error.to_string().to_ascii_lowercase().contains("content-md5");
        self.requires_checksums.fetch_or(is_required, Relaxed);
        is_required
    }
}
