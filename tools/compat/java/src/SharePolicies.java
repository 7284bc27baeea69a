import static org.apache.kafka.clients.consumer.AcknowledgeType.ACCEPT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.RELEASE;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;

/** Dead letters, retry backoff, pause, delay, TTL and quotas. */
final class SharePolicies {
    private static final String ERRORS = "__dlq.errors.";

    private SharePolicies() {}

    static void addTo(Queues suite) {
        suite.add("rejected and exhausted records become dead letters", Map.of("share.delivery.count.limit", "2"), SharePolicies::deadLetters);
        suite.add("a dead letter waits for its topic, and has no contents unless they are requested", SharePolicies::missingTopic);
        suite.add("the retry backoff doubles", Map.of("share.retry.backoff.ms", "700"), SharePolicies::backoff);
        suite.add("other records pass one that waits for its retry", Map.of("share.retry.backoff.ms", "600000"), SharePolicies::longBackoff);
        suite.add("a paused group acknowledges but receives nothing", SharePolicies::pause);
        suite.add("a record is delivered only after the delay", Map.of("share.delivery.delay.ms", "1500"), SharePolicies::delay);
        suite.add("a record older than the TTL becomes a dead letter", Map.of("share.record.ttl.ms", "3600000"), SharePolicies::ttl);
        suite.add("consumer_byte_rate throttles a share consumer without losing a delivery", SharePolicies::quota);
    }

    private static String header(ConsumerRecord<String, String> record, String name) {
        Header header = record.headers().lastHeader(name);
        return header == null ? "absent" : new String(header.value(), StandardCharsets.UTF_8);
    }

    private static void checkLetter(ShareQueue queue, ConsumerRecord<String, String> letter, String value, int offset, int deliveries, String cause) {
        Suite.same(List.of(letter.key(), letter.value(), header(letter, "trace")), List.of("key-" + value, value, value), "contents");
        Map.of("topic", queue.name, "group", queue.name, "partition", 0, "offset", offset, "delivery.count", deliveries, "incomplete", "absent")
            .forEach((name, wanted) -> Suite.same(header(letter, ERRORS + name), wanted.toString(), name));
        Suite.check(header(letter, ERRORS + "message").contains(cause), "the message mentions: " + cause);
    }

    private static void deadLetters(ShareQueue queue) throws Exception {
        queue.createDeadLetterTopic();
        queue.enableDeadLetters(true);
        queue.send(queue.producer(Map.of("compression.type", "zstd")), Duration.ZERO, "ACCEPT", "REJECT", "RELEASE");
        queue.join().take(4, AcknowledgeType::valueOf);
        queue.awaitProgress(3, 0);
        var letters = queue.deadLetters();
        Suite.same(ShareMember.values(letters).stream().distinct().toList(), List.of("REJECT", "RELEASE"), "dead letters");
        checkLetter(queue, letters.get(0), "REJECT", 1, 1, "rejected");
        checkLetter(queue, letters.get(letters.size() - 1), "RELEASE", 2, 2, "delivery count");
    }

    private static void missingTopic(ShareQueue queue) throws Exception {
        queue.enableDeadLetters(false);
        queue.send("REJECT", "ACCEPT");
        ShareMember member = queue.join();
        member.take(2, AcknowledgeType::valueOf);
        member.receivesNothing();
        member.consumer.close();
        queue.awaitProgress(0, 1);
        queue.createDeadLetterTopic();
        queue.awaitProgress(2, 0);
        var letter = queue.deadLetters().get(0);
        Suite.check(letter.key() == null && letter.value() == null, "key and value are not copied");
        Suite.same(List.of(header(letter, "trace"), header(letter, ERRORS + "incomplete")), List.of("REJECT", "not copied"), "headers");
    }

    private static void backoff(ShareQueue queue) throws Exception {
        queue.send("a");
        ShareMember member = queue.join();
        var held = member.poll();
        for (int backoffMs : List.of(700, 1400)) {
            long started = System.nanoTime();
            member.acknowledge(held, value -> RELEASE);
            held = member.poll();
            Queues.checkElapsed(started, backoffMs);
        }
        Suite.same(ShareMember.deliveries(held), "a#3", "deliveries");
    }

    private static void longBackoff(ShareQueue queue) throws Exception {
        queue.send("a");
        ShareMember member = queue.join();
        member.take(1, value -> RELEASE);
        queue.send("b");
        member.accepts("b");
        queue.configure(Map.of("share.retry.backoff.ms", "0"));
        member.accepts("a");
    }

    private static void pause(ShareQueue queue) throws Exception {
        queue.send("ACCEPT", "RELEASE");
        ShareMember member = queue.join();
        var held = member.poll();
        queue.configure(Map.of("share.paused", "true"));
        queue.send("new");
        member.acknowledge(held, AcknowledgeType::valueOf);
        member.receivesNothing();
        queue.awaitProgress(1, 2);
        queue.configure(Map.of("share.paused", "false"));
        member.accepts("RELEASE", "new");
    }

    private static void delay(ShareQueue queue) throws Exception {
        queue.send(Duration.ofHours(1), "due");
        ShareMember member = queue.join();
        member.accepts("due");
        long started = System.nanoTime();
        queue.send("new");
        Suite.same(ShareMember.deliveries(member.poll()), "new#1", "deliveries");
        Queues.checkElapsed(started, 1500);
    }

    private static void ttl(ShareQueue queue) throws Exception {
        queue.createDeadLetterTopic();
        queue.enableDeadLetters(true);
        queue.send(Duration.ofHours(2), "old");
        queue.send("new");
        queue.join().accepts("new");
        queue.awaitProgress(2, 0);
        checkLetter(queue, queue.deadLetters().get(0), "old", 0, 0, "share.record.ttl.ms");
    }

    private static void quota(ShareQueue queue) throws Exception {
        var entity = new ClientQuotaEntity(Map.of(ClientQuotaEntity.CLIENT_ID, queue.name));
        var rate = new ClientQuotaAlteration.Op("consumer_byte_rate", 10_000.0);
        Suite.get(queue.admin.alterClientQuotas(List.of(new ClientQuotaAlteration(entity, List.of(rate)))).all());
        ShareMember member = queue.join(Map.of("client.id", queue.name));
        Suite.eventually("the consumer is throttled", () -> {
            queue.send("x".repeat(15_000));
            Suite.same(member.take(1, value -> ACCEPT).get(0).deliveryCount(), Optional.of((short) 1), "delivery count");
            return member.metric("fetch-throttle-time-max") > 0;
        });
        queue.send("last");
        Suite.same(ShareMember.deliveries(member.poll()), "last#1", "deliveries");
    }
}
