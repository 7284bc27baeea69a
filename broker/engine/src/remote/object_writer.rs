//! Writes an object, in parts if it is large, within a memory budget.

use broker_runtime::budget::{Budget, Permit, charged};
use bytes::Bytes;
use storage::remote::{BucketFuture, RemoteError, Upload};

use super::RemoteHost;
use crate::invariants::invariant;

/// The maximum number of parts per object on S3 and GCS. Azure allows 50,000.
const PARTS_MAX: u64 = 10_000;
/// The largest part that all stores accept, which is Azure's limit.
const PART_BYTES_MAX: u64 = 4_000 << 20;

/// Writes one object. Copies its input, so that a slow bucket does not pin the tail cache.
pub(super) struct ObjectWriter<'a, H> {
    host: &'a H,
    name: String,
    position: u64,
    /// The size of every part but the last. Some stores require equal sizes.
    part_bytes: usize,
    /// Used instead of the shard's upload budget.
    own_budget: Option<Budget>,
    part: Option<(Vec<u8>, Permit)>,
    /// The multipart upload, started once the object exceeds one part.
    upload: Option<Box<dyn Upload>>,
    pending_parts: Vec<BucketFuture<()>>,
}

impl<'a, H: RemoteHost> ObjectWriter<'a, H> {
    pub(crate) fn new(host: &'a H, name: String) -> Self {
        Self::with_expected_size(host, name, 0)
    }

    /// Creates a writer for an object that may need more than [`PARTS_MAX`] parts of the default size. A part
    /// larger than the memory budget reserves the whole budget.
    pub(crate) fn with_expected_size(host: &'a H, name: String, expected_bytes: u64) -> Self {
        let part_bytes = part_size(host.remote().settings.part_bytes, expected_bytes);
        ObjectWriter {
            host,
            name,
            position: 0,
            part_bytes,
            own_budget: None,
            part: None,
            upload: None,
            pending_parts: Vec::new(),
        }
    }

    /// Creates a writer outside the shard's budget. Compaction may take hours to fill a part, and must not
    /// block uploads.
    pub(crate) fn with_own_budget(host: &'a H, name: String) -> Self {
        ObjectWriter {
            own_budget: Some(Budget::new(host.remote().settings.part_bytes as u64)),
            ..Self::new(host, name)
        }
    }

    /// Returns the number of bytes written.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<(), RemoteError> {
        let (remote, part_bytes) = (self.host.remote(), self.part_bytes);
        self.position += bytes.len() as u64;
        if self.position > PARTS_MAX * part_bytes as u64 {
            let cause = format!("it needs more than {PARTS_MAX} parts of {part_bytes} bytes");
            return Err(RemoteError::Request { action: "write", name: self.name.clone(), cause });
        }
        while !bytes.is_empty() {
            if self.part.as_ref().is_some_and(|(part, _)| part.len() == part_bytes) {
                self.send_part().await?;
            }
            let (part, _) = match &mut self.part {
                Some(part) => part,
                none => {
                    let permit =
                        self.own_budget.as_ref().unwrap_or(&remote.upload_memory).acquire(part_bytes).await;
                    none.insert((Vec::with_capacity(part_bytes), permit))
                }
            };
            let (prefix, rest) =
                bytes.split_at(bytes.len().min(part_bytes - part.len()).min(super::pacer::STEP_BYTES));
            part.extend_from_slice(prefix);
            bytes = rest;
            remote.pacer.throttle(self.host, prefix.len()).await;
        }
        Ok(())
    }

    /// Takes the buffered part. Its memory permit is released when the object store client drops the buffer.
    fn take_part(&mut self) -> Bytes {
        let (mut part, permit) = self.part.take().expect("a part is buffered");
        part.shrink_to_fit();
        let permit = permit.shrink_to(part.len());
        charged(part, permit)
    }

    async fn send_part(&mut self) -> Result<(), RemoteError> {
        // Fail early. During an outage, every part would otherwise be retried until its own timeout.
        while let Some(result) = self.pending_parts.first_mut().and_then(futures::FutureExt::now_or_never) {
            drop(self.pending_parts.remove(0));
            result?;
        }
        let part = self.take_part();
        invariant!(always, part.len() == self.part_bytes, "all parts but the last have the same size");
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(self.host.remote().bucket()?.begin_upload(&self.name).await?),
        };
        self.pending_parts.push(upload.put_part(part));
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<(), RemoteError> {
        let last = self.take_part();
        let Some(mut upload) = self.upload else {
            return self.host.remote().bucket()?.put(&self.name, last).await;
        };
        self.pending_parts.push(upload.put_part(last));
        futures::future::try_join_all(self.pending_parts).await?;
        upload.complete().await
    }
}

/// Returns a part size that suffices even if the object is twice as large as expected, up to
/// `PART_BYTES_MAX`.
fn part_size(default_bytes: usize, expected_bytes: u64) -> usize {
    default_bytes.max(expected_bytes.div_ceil(PARTS_MAX / 2).min(PART_BYTES_MAX) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_grow_only_for_objects_that_could_exceed_the_part_limit() {
        const DEFAULT_BYTES: usize = 8 << 20;
        for expected in [0, 256 << 20, 39 << 30] {
            assert_eq!(part_size(DEFAULT_BYTES, expected), DEFAULT_BYTES);
        }
        for expected in [40 << 30, (80 << 30) + 1, 5 << 40] {
            let parts = u64::div_ceil(2 * expected, part_size(DEFAULT_BYTES, expected) as u64);
            assert_eq!(parts, PARTS_MAX, "{expected} bytes");
        }
        assert_eq!(part_size(DEFAULT_BYTES, u64::MAX) as u64, PART_BYTES_MAX);
    }
}
