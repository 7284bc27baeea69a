import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeader;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A topic and a share group of the same name, for one test. The group starts at the earliest offset unless its configs say otherwise. */
final class ShareQueue implements AutoCloseable {
    private static final AtomicInteger COUNT = new AtomicInteger();

    final String name;
    final TopicPartition partition;
    final Admin admin;
    private final Suite suite;
    private final List<Runnable> cleanup = new ArrayList<>();
    private final KafkaProducer<String, String> producer;

    ShareQueue(Suite suite, Map<String, String> groupConfigs) throws Exception {
        String suffix = "queue-" + COUNT.incrementAndGet();
        this.suite = suite;
        admin = suite.admin;
        name = Suite.PREFIX + "-" + suffix;
        partition = new TopicPartition(name, 0);
        Map<String, String> configs = new HashMap<>(groupConfigs);
        configs.putIfAbsent("share.auto.offset.reset", "earliest");
        alter(ConfigResource.Type.GROUP, configs);
        suite.topic(suffix, 1);
        producer = producer(Map.of());
    }

    @Override
    public void close() {
        cleanup.forEach(Runnable::run);
    }

    void alter(ConfigResource.Type type, Map<String, String> configs) throws Exception {
        var changes = configs.entrySet().stream().map(entry -> new AlterConfigOp(new ConfigEntry(entry.getKey(), entry.getValue()), AlterConfigOp.OpType.SET));
        Suite.get(admin.incrementalAlterConfigs(Map.of(new ConfigResource(type, name), changes.toList())).all());
    }

    void configure(Map<String, String> groupConfigs) throws Exception {
        alter(ConfigResource.Type.GROUP, groupConfigs);
        awaitMetadata();
    }

    void awaitMetadata() throws Exception {
        suite.awaitMetadata();
    }

    void createDeadLetterTopic() throws Exception {
        suite.createTopic("dlq." + name, 1, Suite.REPLICATION_FACTOR, Map.of("errors.deadletterqueue.group.enable", "true"));
    }

    void enableDeadLetters(boolean copiesRecords) throws Exception {
        configure(Map.of("errors.deadletterqueue.topic.name", "dlq." + name, "errors.deadletterqueue.copy.record.enable", Boolean.toString(copiesRecords)));
    }

    /** All of them, in the order in which they were written. */
    List<ConsumerRecord<String, String>> deadLetters() throws Exception {
        TopicPartition letters = new TopicPartition("dlq." + name, 0);
        List<ConsumerRecord<String, String>> found = new ArrayList<>();
        try (var consumer = new KafkaConsumer<>(Connection.with(Map.of("auto.offset.reset", "earliest")), new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(letters));
            long end = consumer.endOffsets(List.of(letters)).get(letters);
            Suite.eventually("the dead letters are read", () -> {
                consumer.poll(ShareMember.POLL).forEach(found::add);
                return found.size() >= end;
            });
        }
        return found;
    }

    /** Its batches end where it is flushed. */
    KafkaProducer<String, String> producer(Map<String, ?> configs) {
        Map<String, Object> all = Connection.with(configs);
        all.put("linger.ms", 60_000);
        var created = new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
        cleanup.add(created::close);
        return created;
    }

    /** With explicit acknowledgement, unless the configs say otherwise. */
    ShareMember join(Map<String, ?> configs) {
        ShareMember member = new ShareMember(name, configs);
        cleanup.add(member.consumer::close);
        return member;
    }

    ShareMember join() {
        return join(Map.of());
    }

    ProducerRecord<String, String> record(String value, Duration age) {
        var headers = List.<Header>of(new RecordHeader("trace", value.getBytes(StandardCharsets.UTF_8)));
        return new ProducerRecord<>(name, 0, System.currentTimeMillis() - age.toMillis(), "key-" + value, value, headers);
    }

    /** Writes one batch. */
    void send(String... values) throws Exception {
        send(producer, Duration.ZERO, values);
    }

    void send(Duration age, String... values) throws Exception {
        send(producer, age, values);
    }

    void send(KafkaProducer<String, String> through, Duration age, String... values) throws Exception {
        var sent = Stream.of(values).map(value -> through.send(record(value, age))).toList();
        through.flush();
        for (var result : sent) Suite.get(result);
    }

    static String[] numbers(int from, int to) {
        return IntStream.range(from, to).mapToObj(Integer::toString).toArray(String[]::new);
    }

    /** The start offset and the lag; empty if the group has no offset. */
    List<Long> progress() throws Exception {
        var offset = Suite.get(admin.listShareGroupOffsets(Map.of(name, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(name)).get(partition);
        return offset == null ? List.of() : List.of(offset.startOffset(), offset.lag().orElse(-1L));
    }

    void awaitProgress(long startOffset, long lag) throws Exception {
        Suite.eventually("start offset " + startOffset + " and lag " + lag, () -> progress().equals(List.of(startOffset, lag)));
    }

    /** Polls until the lag is 0. No record may arrive. */
    void awaitFinished(ShareMember member) throws Exception {
        member.receivesNothingUntil("the lag is 0", () -> {
            List<Long> progress = progress();
            return !progress.isEmpty() && progress.get(1) == 0;
        });
    }
}
