import static org.apache.kafka.clients.consumer.AcknowledgeType.ACCEPT;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Where a share group starts, and logs with compression, transactions, gaps and deleted records. */
final class ShareLogs {
    private ShareLogs() {}

    static void addTo(Queues suite) {
        suite.add("a compacted topic is consumed across its gaps", ShareLogs::compacted);
        suite.add("latest skips existing records", Map.of("share.auto.offset.reset", "latest"), ShareLogs::latest);
        suite.add("by_duration skips older records", Map.of("share.auto.offset.reset", "by_duration:PT1H"), ShareLogs::byDuration);
        suite.add("compressed batches are delivered in parts", ShareLogs::compressed);
        suite.add("read_committed skips aborted transactions and waits for open ones", Map.of("share.isolation.level", "read_committed"), ShareLogs::committed);
        suite.add("read_uncommitted delivers aborted and open transactions", ShareLogs::uncommitted);
        suite.add("DeleteRecords moves the start offset, and locked records can still be acknowledged", ShareLogs::deleted);
    }

    private static void latest(ShareQueue queue) throws Exception {
        queue.send("old");
        ShareMember member = queue.join();
        queue.awaitFinished(member);
        queue.send("new");
        member.accepts("new");
    }

    private static void byDuration(ShareQueue queue) throws Exception {
        queue.send(Duration.ofHours(2), "old");
        queue.send(Duration.ofMinutes(10), "recent");
        queue.send("new");
        queue.join().accepts("recent", "new");
    }

    private static void compressed(ShareQueue queue) throws Exception {
        ShareMember member = queue.join(ShareMember.recordLimit(7));
        for (String codec : List.of("gzip", "snappy", "lz4", "zstd")) {
            queue.send(queue.producer(Map.of("compression.type", codec)), Duration.ZERO, ShareQueue.numbers(0, 20));
            member.accepts(ShareQueue.numbers(0, 20));
        }
        queue.awaitProgress(80, 0);
    }

    /** Leaves the last transaction open. */
    private static KafkaProducer<String, String> writeTransactions(ShareQueue queue) throws Exception {
        var producer = queue.producer(Map.of("transactional.id", queue.name, "transaction.timeout.ms", 600_000));
        producer.initTransactions();
        for (String value : List.of("aborted", "committed", "aborted", "open")) {
            producer.beginTransaction();
            queue.send(producer, Duration.ZERO, value);
            queue.send("plain");
            if (value.equals("aborted")) producer.abortTransaction();
            if (value.equals("committed")) producer.commitTransaction();
        }
        return producer;
    }

    private static void committed(ShareQueue queue) throws Exception {
        var producer = writeTransactions(queue);
        ShareMember member = queue.join();
        member.accepts("plain", "committed", "plain", "plain");
        member.receivesNothing();
        producer.commitTransaction();
        member.accepts("open", "plain");
        queue.awaitFinished(member);
    }

    private static void uncommitted(ShareQueue queue) throws Exception {
        writeTransactions(queue);
        ShareMember member = queue.join();
        member.accepts("aborted", "plain", "committed", "plain", "aborted", "plain", "open", "plain");
        queue.awaitFinished(member);
    }

    private static void compacted(ShareQueue queue) throws Exception {
        queue.alter(ConfigResource.Type.TOPIC, Map.of("cleanup.policy", "compact", "max.compaction.lag.ms", "100", "min.cleanable.dirty.ratio", "0"));
        // Gaps at the start, in the middle and at the end of a batch, and a batch that disappears.
        queue.send("x", "a", "x", "x", "x", "x", "b", "x", "x", "x");
        queue.send("x", "x");
        queue.send("c", "x");
        try (var reader = new KafkaConsumer<>(Connection.with(Map.of()), new StringDeserializer(), new StringDeserializer())) {
            reader.assign(List.of(queue.partition));
            Suite.eventually("the log is compacted", () -> {
                queue.send("roll");
                reader.seekToBeginning(List.of(queue.partition));
                return String.join("", ShareMember.values(reader.poll(Suite.DEADLINE).records(queue.partition))).startsWith("abcx");
            });
        }
        queue.send("end");
        for (var configs : List.of(ShareMember.recordLimit(2), Map.<String, Object>of())) {
            Suite.get(queue.admin.alterShareGroupOffsets(queue.name, Map.of(queue.partition, 0L)).all());
            ShareMember member = queue.join(configs);
            List<String> values = new ArrayList<>();
            while (!values.contains("end")) values.addAll(ShareMember.values(member.take(1, value -> ACCEPT)));
            values.removeIf("roll"::equals);
            Suite.same(values, List.of("a", "b", "c", "x", "end"), "delivered values");
            queue.awaitFinished(member);
            member.consumer.close();
        }
    }

    private static void deleted(ShareQueue queue) throws Exception {
        queue.send("ACCEPT", "RELEASE");
        ShareMember member = queue.join();
        var held = member.poll();
        // Otherwise the consumer might prefetch the next batch.
        queue.configure(Map.of("share.paused", "true"));
        queue.send("deleted", "deleted", "kept");
        Suite.get(queue.admin.deleteRecords(Map.of(queue.partition, RecordsToDelete.beforeOffset(4))).all());
        member.acknowledge(held, AcknowledgeType::valueOf);
        queue.configure(Map.of("share.paused", "false"));
        member.accepts("kept");
        queue.awaitProgress(5, 0);
    }
}
