//! Exports the statistics of a shard's store as metrics.

use broker_runtime::metrics::Samples;
use storage::StoreStats;

/// Adds one shard's samples. `appends_waiting` is the length of its append queue.
pub fn collect(shard: &str, stats: &StoreStats, appends_waiting: usize, samples: &mut Samples) {
    let labels = [("shard", shard)];
    let gauges = [
        ("log_partitions", "Partition replicas on the shard.", stats.partitions as f64),
        (
            "log_offline_partitions",
            "Partitions that are offline because of corruption.",
            stats.offline_partitions as f64,
        ),
        (
            "log_damaged_partitions",
            "Partitions that lack records until they are repaired.",
            stats.damaged_partitions as f64,
        ),
        ("log_bytes", "Total size of the shard's partitions, in bytes.", stats.log_bytes as f64),
        ("cache_bytes", "Size of the cache of recent batches, in bytes.", stats.cache_bytes as f64),
        ("cache_pinned_bytes", "Cached bytes not yet flushed to segments.", stats.pinned_bytes as f64),
        ("read_ahead_bytes", "Read-ahead bytes in memory or being read.", stats.read_ahead_bytes as f64),
        (
            "log_heap_bytes",
            "Memory used by partitions, excluding the cache, in bytes.",
            stats.partition_heap_bytes as f64,
        ),
        ("log_producers", "Producer state entries, one per producer and partition.", stats.producers as f64),
        (
            "log_producers_max",
            "Number of producer state entries at which new producers are rejected.",
            stats.max_producers as f64,
        ),
        (
            "log_stray_partitions",
            "Directories of partitions or retained journal files in strays/, which may be the only copy.",
            stats.stray_partitions as f64,
        ),
        ("log_open_files", "Open segment files.", stats.open_files as f64),
        (
            "journal_used_ratio",
            "Fraction of the journal's maximum size that holds data not yet flushed to segments.",
            stats.journal_used_ratio,
        ),
        (
            "journal_bypass",
            "1 while busy partitions write small batches directly to segments.",
            f64::from(stats.is_bypassing_journal),
        ),
        (
            "journal_retained_files",
            "Journal files that are kept instead of being copied to segments.",
            stats.retained_files as f64,
        ),
        (
            "journal_retained_bytes",
            "Bytes of batches in retained journal files.",
            stats.undrained_bytes as f64,
        ),
        ("appends_waiting", "Appends waiting for the flusher.", appends_waiting as f64),
        (
            "disk_low_space",
            "1 while produce requests are rejected because of low disk space.",
            f64::from(stats.is_low_on_space),
        ),
        (
            "disk_free_bytes",
            "Free space on the data directory's file system, in bytes.",
            stats.free_bytes as f64,
        ),
        (
            "disk_reserved_bytes",
            "Space that preallocated segments and spare segment files hold without records, in bytes.",
            stats.reserved_bytes as f64,
        ),
    ];
    samples.gauge(
        "kafka_server_replicamanager_offline_replica_count",
        "Replicas on this broker that are offline because of corruption.",
        &[],
        stats.offline_partitions as f64,
    );
    let cleaner = [
        (
            "max_dirty_percent",
            "Highest dirty ratio of the shard's compacted logs, in percent.",
            100.0 * stats.max_dirty_ratio,
        ),
        (
            "uncleanable_partitions_count",
            "Logs that compaction skips because of corruption.",
            stats.uncleanable_partitions as f64,
        ),
        (
            "time_since_last_run_ms",
            "Time since compaction last checked for work, in ms.",
            stats.ms_since_cleaner_check as f64,
        ),
    ];
    for (name, help, value) in cleaner {
        samples.gauge(&format!("kafka_log_logcleanermanager_{name}"), help, &labels, value);
    }
    for (name, help, value) in gauges {
        samples.gauge(&format!("broker_{name}"), help, &labels, value);
    }
    let counters = [
        ("appended_batches", "Batches appended.", stats.appended_batches),
        ("appended_bytes", "Bytes appended.", stats.appended_bytes),
        (
            "refused_producer_batches",
            "Batches from new producers rejected because of the producer state limit.",
            stats.rejected_producer_batches,
        ),
        ("flush_rounds", "Flusher runs.", stats.flush_rounds),
        ("flushed_bytes", "Bytes written to segments or retained in journal files.", stats.flushed_bytes),
        (
            "direct_bytes",
            "Bytes of batches written directly to segments, bypassing the journal.",
            stats.direct_bytes,
        ),
        (
            "retained_bytes",
            "Bytes of batches left in journal files because the disk was saturated.",
            stats.retained_bytes,
        ),
        ("recycled_segments", "Segments that reused the file of a deleted segment.", stats.recycled_segments),
        (
            "segment_written_bytes",
            "Bytes written to segment files, in whole blocks.",
            stats.segment_written_bytes,
        ),
        (
            "journal_written_bytes",
            "Bytes written to the journal, in whole blocks.",
            stats.journal_written_bytes,
        ),
        ("segment_syncs", "Segment files synced.", stats.segment_syncs),
        ("cache_reads", "Reads served from memory.", stats.cache_reads),
        ("cleaner_runs", "Logs compacted.", stats.cleaner_runs),
        ("cleaner_read_bytes", "Bytes read by compaction.", stats.cleaner_read_bytes),
        ("cleaner_written_bytes", "Bytes written by compaction.", stats.cleaner_written_bytes),
        (
            "log_scrubbed_bytes",
            "Bytes of segments verified by the scrub or on request.",
            stats.scrubbed_bytes,
        ),
        ("log_repaired_segments", "Damaged segments that were rewritten.", stats.repaired_segments),
        ("cold_reads", "Reads served from segment files or read-ahead buffers.", stats.cold_reads),
        ("cold_read_bytes", "Bytes read from segment files for cold reads.", stats.cold_read_bytes),
        ("read_ahead_hits", "Cold reads that did not wait for the disk.", stats.read_ahead_hits),
        ("read_ahead_wasted_bytes", "Bytes read ahead but never used.", stats.read_ahead_wasted_bytes),
    ];
    for (name, help, value) in counters {
        samples.counter(&format!("broker_{name}_total"), help, &labels, value);
    }
}
