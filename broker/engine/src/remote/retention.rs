//! Applies `retention.ms` and `retention.bytes` to both tiers. The manifest's log start advances first, then
//! the local log start.

use std::rc::Rc;

use storage::remote::Manifest;

use super::state::{TieringError, validated_now_ms};
use super::writer::ManifestWriter;
use super::{RemoteHost, probe};

/// Deletes expired records, even while the bucket is unavailable.
pub(super) async fn expire<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
) -> Result<(), TieringError> {
    let _guard = writer.edit_lock.lock().await;
    let dropped = drop_chunks(host, writer).await;
    let (log, now_ms) = (&writer.log, validated_now_ms(&**host));
    let local_expired_end = log.expired_end(now_ms).await.unwrap_or_default();
    let raise = |manifest: &mut Manifest| {
        // A page that could not be read expires as a whole.
        let mut without_pages = manifest.clone();
        without_pages.expire(&manifest.extents, &log.config(), writer.pending_upload_bytes(), now_ms);
        manifest.raise_log_start(without_pages.log_start);
        if manifest.log_start >= log.local_start_offset() || manifest.extents.is_empty() {
            manifest.raise_log_start(if local_expired_end > log.local_start_offset() {
                local_expired_end
            } else {
                manifest.log_start
            });
        }
        Some(Vec::new())
    };
    let manifest = writer.commit(host, raise).await?;
    let local_start = manifest.log_start.max(manifest.clean_end);
    if local_start <= log.offsets().high_watermark {
        writer.delete_local(local_start).await?;
    }
    dropped
}

/// Turns the expired and deleted chunks into garbage.
async fn drop_chunks<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
) -> Result<(), TieringError> {
    let mut manifest = writer.current().await?;
    let (log, config) = (&writer.log, writer.log.config());
    let has_limit = config.cleanup_delete && (config.retention_ms >= 0 || config.retention_bytes >= 0);
    while let Some(first) =
        manifest.extents.first().copied().filter(|first| has_limit || first.start < manifest.log_start)
    {
        let is_damaged = writer.damage_state.damage.borrow().iter().any(|damage| damage.extent == first);
        let oldest = if !first.is_page {
            manifest.extents.iter().copied().take_while(|extent| !extent.is_page).collect()
        } else if probe::check_shared_bucket(&**host, &[]).is_err()
            || is_damaged && first.end > manifest.log_start
        {
            break;
        } else {
            let _transfer = host.remote().transfer_permits.acquire().await;
            match host.remote().downloads()?.chunks(log.id(), &first).await {
                // The chunks of a lost page are deleted through the quarantine.
                Err(_) if first.end <= manifest.log_start => {
                    writer.invalidate().await;
                    vec![first]
                }
                listed => listed?,
            }
        };
        let now_ms = validated_now_ms(&**host);
        manifest = writer
            .commit(host, |manifest| {
                Some(manifest.expire(&oldest, &log.config(), writer.pending_upload_bytes(), now_ms))
            })
            .await?;
        if manifest.extents.first().is_some_and(|next| next.object == first.object) {
            break;
        }
    }
    Ok(())
}
