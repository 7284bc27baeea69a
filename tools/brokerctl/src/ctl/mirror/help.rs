//! The texts that follow the options in `--help`.

pub(super) const OVERVIEW: &str = "\
A mirror keeps read-only copies of another cluster's topics, with the same offsets and transactions. Group offsets, configs, ACLs, \
quotas and schemas follow. The source is this broker, Apache Kafka 2.8 or later, or a bucket with restore points. Run these commands \
against the cluster that holds the copies, and failback against the former source.

Which command?
  The source is up, and you want to move           promote
  The source is lost                               failover
  The same, with exactly-once applications         failover --consistent
  The source is back after a failover              failback, and later promote, both on the former source
  The source has lost records that were copied     resync

Changes need Alter and ClusterAction on the cluster; list and describe need Describe. See docs/mirroring.md.";

pub(super) const CREATE: &str = "\
The brokers connect to the source, so addresses must be reachable from all nodes, and files must be in the mirror_config_dir of all \
nodes. The address, credentials and permissions are checked first. A topic that already exists in this cluster is skipped and reported, \
never overwritten. New topics of the source are mirrored as they appear.

Examples:
  brokerctl mirror create dr --from east-1:9092,east-2:9092 --dry-run
  brokerctl mirror create dr --from kafka:9093 --client-config kafka.properties --topic 'orders-*'
  brokerctl mirror create standby --from-bucket production.toml";

pub(super) const UPDATE: &str = "\
Only the settings that you name change. A repeatable option replaces its whole list, and an empty value clears it. A new address must \
lead to the same cluster, or to one that was restored from its backup. Existing copies stay mirrored until they are deleted.

Examples:
  brokerctl mirror update dr --max-rate 50000000
  brokerctl mirror update dr --topic 'orders-*' --topic payments --exclude-group ''";

pub(super) const DESCRIBE: &str = "\
LAG counts the offsets between this cluster's copy and the source's last known high watermark. While the source is unreachable, it may \
have more. A cut is a state of the source in which no transaction is torn; 'failover --consistent' returns to the newest one.

States:
  mirroring   copying; the topics are read-only
  paused      not copying; the topics are read-only
  promoting   stopping the source's writes, and copying the rest
  resuming    making the source writable again after a canceled promotion
  stopping    ending open transactions; each topic becomes writable when its partitions have stopped
  stopped     the topics are writable, and nothing is copied
  fenced      the other cluster has taken over; the topics are read-only, and nothing is copied";

pub(super) const PROMOTE: &str = "\
The source's topics become read-only, the mirror copies the remaining records and group offsets, and this cluster's topics become \
writable. Then restart the clients with this cluster's address. With --reverse-from, the source becomes a mirror of this cluster.

Apache Kafka cannot be made read-only: stop its producers and consumers, because the promotion waits until it is quiet. A mirror of a \
bucket can only fail over.

The promotion continues if you interrupt this command. 'brokerctl mirror resume' cancels it, and 'brokerctl mirror failover' ends it \
without the source.

Example:
  brokerctl mirror promote dr --reverse-from west-1:9092,west-2:9092";

pub(super) const FAILOVER: &str = "\
Needs no source. Copying stops, open transactions are aborted, and the topics become writable. Then restart the clients with this \
cluster's address. Records that were not copied stay in the source, where a later failback saves them in TOPIC.diverged. If the source \
is still up, use 'brokerctl mirror promote', which loses nothing.

A transaction may be committed in some partitions and aborted in others. --consistent prevents that by returning to the newest cut, \
which is usually a few seconds old, and moves later records to TOPIC.diverged. Apache Kafka takes no cuts.

Once the source is reachable again, its topics are made read-only, unless it is Apache Kafka or you pass --keep-source. The health check \
fails while both clusters accept writes. To end a drill with --keep-source, run 'brokerctl mirror failback' against this cluster.

Examples:
  brokerctl mirror failover dr --dry-run
  brokerctl mirror failover dr --consistent";

pub(super) const FAILBACK: &str = "\
Run this against the former source, with the mirror's name. Its topics become read-only copies. Records that the other cluster never \
received move to TOPIC.diverged, so none is discarded, and only newer records are copied. Clients stay on the other cluster until you \
run 'brokerctl mirror promote' here. After a drill with 'failover --keep-source', run it against the standby instead.

Example:
  brokerctl --bootstrap east-1:9092 mirror failback dr --from west-1:9092";

pub(super) const RESYNC: &str = "\
A partition is diverged if the source has lost or replaced records that were already copied, for example in a power failure or an \
unclean election. It stops copying, because it may hold their only copy. A resync saves these records in TOPIC.diverged, with their \
partitions and offsets in headers, and truncates the log. To continue with this cluster's records instead, use 'brokerctl mirror \
failover'.";

pub(super) const DELETE: &str = "\
Stop the mirror first: 'brokerctl mirror failover --keep-source' does that without affecting the source. Its topics, records, ACLs and quotas stay. Afterward, this cluster no longer makes a \
returning source read-only, and that source cannot fail back, so keep the mirror until neither is needed.";
