import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer of a {@link ShareQueue}. */
final class ShareMember {
    static final Duration POLL = Duration.ofMillis(200);

    final KafkaShareConsumer<String, String> consumer;

    ShareMember(String name, Map<String, ?> configs) {
        Map<String, Object> all = Connection.with(Map.of("group.id", name, "share.acknowledgement.mode", "explicit"));
        all.putAll(configs);
        consumer = new KafkaShareConsumer<>(all, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(name));
    }

    static Map<String, Object> recordLimit(int records) {
        return Map.of("share.acquire.mode", "record_limit", "max.poll.records", records);
    }

    /** The records of the next poll that has any. A poll that sends a renewal, or acquires only gaps, is empty. */
    List<ConsumerRecord<String, String>> poll() {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        for (long started = System.nanoTime(); records.isEmpty();) {
            Suite.check(System.nanoTime() - started < Suite.DEADLINE.toNanos(), "records arrive");
            consumer.poll(Duration.ofSeconds(1)).forEach(records::add);
        }
        return records;
    }

    /** Commits the acknowledgements, and throws the broker's error. */
    List<ConsumerRecord<String, String>> acknowledge(List<ConsumerRecord<String, String>> records, Function<String, AcknowledgeType> byValue) {
        records.forEach(record -> consumer.acknowledge(record, byValue.apply(record.value())));
        var results = consumer.commitSync(Suite.DEADLINE).values();
        Suite.check(!results.isEmpty(), "the commit has a result");
        for (var error : results) if (error.isPresent()) throw error.get();
        return records;
    }

    /** Acknowledges whole polls until there were at least `count` deliveries. */
    List<ConsumerRecord<String, String>> take(int count, Function<String, AcknowledgeType> byValue) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        while (records.size() < count) records.addAll(acknowledge(poll(), byValue));
        return records;
    }

    /** The next records must have these values. */
    void accepts(String... values) {
        Suite.same(values(take(values.length, value -> AcknowledgeType.ACCEPT)), List.of(values), "delivered values");
    }

    void receivesNothingUntil(String what, Callable<Boolean> condition) throws Exception {
        Suite.eventually(what, () -> {
            for (var record : consumer.poll(POLL)) throw new AssertionError("unexpected delivery: " + record);
            return condition.call();
        });
    }

    /** Two fetches, because the first may have been sent earlier. */
    void receivesNothing() throws Exception {
        double before = metric("fetch-total");
        receivesNothingUntil("two fetches complete", () -> metric("fetch-total") >= before + 2);
    }

    double metric(String name) {
        return (double) consumer.metrics().values().stream().filter(metric -> metric.metricName().name().equals(name)).findAny().orElseThrow().metricValue();
    }

    static List<String> values(List<ConsumerRecord<String, String>> records) {
        return records.stream().map(ConsumerRecord::value).toList();
    }

    /** Values with their delivery counts, such as "a#1 b#2". */
    static String deliveries(List<ConsumerRecord<String, String>> records) {
        return String.join(" ", records.stream().map(record -> record.value() + "#" + record.deliveryCount().orElseThrow()).toList());
    }
}
