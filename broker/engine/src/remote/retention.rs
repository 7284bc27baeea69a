//! Removes expired and deleted chunks from a manifest.

use std::rc::Rc;

use coord::remote::Catalog;

use super::RemoteHost;
use super::state::Failure;
use super::writer::Writer;
use crate::coordinators::CoordinatorHost;

/// Applies `retention.ms` and `retention.bytes` to both tiers.
pub(super) async fn expire<H: RemoteHost>(host: &Rc<H>, writer: &Writer<H::Disk>) -> Result<(), Failure> {
    let _editing = writer.editing.lock().await;
    let mut manifest = writer.current().await?;
    let (log, config) = (&writer.log, writer.log.config());
    let has_limit = config.cleanup_delete && (config.retention_ms >= 0 || config.retention_bytes >= 0);
    while let Some(first) =
        manifest.extents.first().copied().filter(|first| has_limit || first.start < manifest.log_start)
    {
        let oldest = if first.is_page {
            let _transfer = host.remote().transfers.acquire().await;
            match host.remote().downloads()?.chunks(log.id(), &first).await {
                // Deleting its records is the remedy for a lost page. Its chunks become orphans.
                Err(_) if first.end <= manifest.log_start => {
                    writer.abandon().await;
                    vec![first]
                }
                listed => listed?,
            }
        } else {
            manifest.extents.clone()
        };
        let now_ms = CoordinatorHost::<Catalog>::now(&**host).proven.0;
        manifest = writer
            .commit(host, |manifest| {
                Some(manifest.expire(&oldest, &log.config(), writer.untiered_bytes(), now_ms))
            })
            .await?;
        if manifest.extents.first().is_some_and(|next| next.object == first.object) {
            break;
        }
    }
    let local_start = manifest.log_start.max(manifest.clean_end);
    if local_start <= log.offsets().high_watermark {
        log.delete_records(local_start).await?;
    }
    Ok(())
}
