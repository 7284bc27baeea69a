import static org.apache.kafka.clients.consumer.AcknowledgeType.ACCEPT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.RELEASE;
import static org.apache.kafka.clients.consumer.AcknowledgeType.RENEW;

import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.errors.InvalidRecordStateException;

/** Acquisition, acknowledgement and locks. */
final class ShareDelivery {
    private static final Map<String, String> SHORT_LOCK = Map.of("share.record.lock.duration.ms", "1000");

    private ShareDelivery() {}

    static void addTo(Queues suite) {
        suite.add("implicit acknowledgement accepts with the next poll or commit", ShareDelivery::implicit);
        suite.add("a released record returns, and accepted and rejected ones do not", ShareDelivery::explicit);
        suite.add("closing commits acknowledgements and releases the other records", ShareDelivery::closing);
        suite.add("an expired lock passes the record on, and a late accept fails", SHORT_LOCK, ShareDelivery::lockTimeout);
        suite.add("renewing restarts the lock and counts no delivery", ShareDelivery::renew);
        suite.add("renewing can be disabled", Map.of("share.renew.acknowledge.enable", "false"), ShareDelivery::renewDisabled);
        suite.add("a record is dropped at the delivery limit, and is alone on its last delivery", Map.of("share.delivery.count.limit", "3"), ShareDelivery::limit);
        suite.add("batch_optimized acquires whole batches", ShareDelivery::wholeBatches);
        suite.add("record_limit divides a batch between consumers", ShareDelivery::recordLimit);
        suite.add("a slow record does not stall its partition", Map.of("share.partition.max.record.locks", "100"), ShareDelivery::slowRecord);
        suite.add("a backlog in one partition does not starve another", ShareDelivery::fairness);
    }

    private static void implicit(ShareQueue queue) throws Exception {
        ShareMember member = queue.join(Map.of("share.acknowledgement.mode", "implicit"));
        Set<Long> confirmed = new HashSet<>();
        member.consumer.setAcknowledgementCommitCallback((offsets, error) -> {
            if (error == null) offsets.values().forEach(confirmed::addAll);
        });
        queue.send("a", "b");
        Suite.same(ShareMember.deliveries(member.poll()), "a#1 b#1", "deliveries");
        queue.awaitProgress(0, 2);
        queue.awaitFinished(member);
        queue.send("c");
        Suite.same(ShareMember.deliveries(member.poll()), "c#1", "deliveries");
        member.consumer.commitAsync();
        queue.awaitProgress(3, 0);
        member.receivesNothingUntil("the callback confirms all offsets", () -> confirmed.equals(Set.of(0L, 1L, 2L)));
    }

    private static void explicit(ShareQueue queue) throws Exception {
        queue.send("ACCEPT", "RELEASE", "REJECT", "ACCEPT");
        ShareMember member = queue.join();
        member.take(4, AcknowledgeType::valueOf);
        queue.awaitProgress(1, 1);
        Suite.same(ShareMember.deliveries(member.take(1, value -> ACCEPT)), "RELEASE#2", "deliveries");
        queue.awaitFinished(member);
    }

    private static void closing(ShareQueue queue) throws Exception {
        queue.send("a", "b", "c");
        ShareMember first = queue.join();
        first.consumer.acknowledge(first.poll().get(1));
        first.consumer.close();
        Suite.same(ShareMember.deliveries(queue.join().take(2, value -> ACCEPT)), "a#2 c#2", "deliveries");
    }

    private static void lockTimeout(ShareQueue queue) throws Exception {
        ShareMember slow = queue.join();
        long started = System.nanoTime();
        queue.send("a");
        var held = slow.poll();
        Suite.same(slow.consumer.acquisitionLockTimeoutMs(), Optional.of(1000), "lock duration");
        Suite.check(queue.join().poll().get(0).deliveryCount().orElseThrow() > 1, "the expired delivery counts");
        Queues.checkElapsed(started, 1000);
        Suite.refused(InvalidRecordStateException.class, () -> slow.acknowledge(held, value -> ACCEPT));
    }

    private static void renew(ShareQueue queue) throws Exception {
        queue.send("RENEW", "ACCEPT");
        ShareMember member = queue.join();
        member.take(2, AcknowledgeType::valueOf);
        // Without a commit, the renewal travels in a ShareFetch.
        member.consumer.acknowledge(member.poll().get(0), RENEW);
        var held = member.poll();
        Suite.same(ShareMember.deliveries(held), "RENEW#1", "deliveries");
        ShareMember other = queue.join();
        // Only a restarted lock has the new duration. Shortening it shows that without a race against its expiry.
        queue.configure(SHORT_LOCK);
        other.receivesNothing();
        long started = System.nanoTime();
        member.acknowledge(held, value -> RENEW);
        Suite.same(ShareMember.values(other.poll()), List.of("RENEW"), "delivered values");
        Queues.checkElapsed(started, 1000);
    }

    private static void renewDisabled(ShareQueue queue) throws Exception {
        queue.send("a");
        Suite.refused(InvalidRecordStateException.class, () -> queue.join().take(1, value -> RENEW));
    }

    private static void limit(ShareQueue queue) throws Exception {
        queue.send("a", "b");
        ShareMember member = queue.join();
        Suite.same(ShareMember.deliveries(member.take(4, value -> RELEASE)), "a#1 b#1 a#2 b#2", "deliveries");
        for (String last : List.of("a#3", "b#3")) Suite.same(ShareMember.deliveries(member.take(1, value -> RELEASE)), last, "one poll");
        queue.awaitFinished(member);
    }

    private static void wholeBatches(ShareQueue queue) throws Exception {
        queue.send("a", "b", "c");
        queue.send("d");
        ShareMember member = queue.join(Map.of("max.poll.records", 2));
        Suite.same(ShareMember.deliveries(member.take(1, value -> ACCEPT)), "a#1 b#1 c#1", "one poll");
        member.accepts("d");
    }

    private static void recordLimit(ShareQueue queue) throws Exception {
        queue.send(ShareQueue.numbers(0, 20));
        var first = ShareMember.values(queue.join(ShareMember.recordLimit(3)).poll());
        var second = ShareMember.values(queue.join(ShareMember.recordLimit(4)).poll());
        Suite.same(first, List.of("0", "1", "2"), "the first consumer's records");
        Suite.check(second.size() == 4 && Collections.disjoint(first, second), "the second has four others: " + second);
    }

    private static void slowRecord(ShareQueue queue) throws Exception {
        queue.send("slow");
        ShareMember slow = queue.join(ShareMember.recordLimit(1));
        var held = slow.poll();
        queue.send(ShareQueue.numbers(0, 400));
        var others = queue.join(ShareMember.recordLimit(50)).take(300, value -> ACCEPT);
        queue.awaitProgress(0, 401 - others.size());
        slow.acknowledge(held, value -> ACCEPT);
    }

    private static void fairness(ShareQueue queue) throws Exception {
        var replicas = Suite.get(queue.admin.describeTopics(List.of(queue.name)).allTopicNames()).get(queue.name).partitions().get(0).replicas();
        var onSameLeader = NewPartitions.increaseTo(2, List.of(replicas.stream().map(Node::id).toList()));
        Suite.get(queue.admin.createPartitions(Map.of(queue.name, onSameLeader)).all());
        queue.configure(Map.of("share.paused", "true"));
        var producer = queue.producer(Map.of());
        for (int i = 0; i < 100; i++) producer.send(new ProducerRecord<>(queue.name, i % 2, null, "partition " + i % 2));
        producer.flush();
        ShareMember member = queue.join(ShareMember.recordLimit(1));
        member.receivesNothing();
        queue.configure(Map.of("share.paused", "false"));
        var values = ShareMember.values(member.take(40, value -> ACCEPT));
        Suite.same(Set.copyOf(values.subList(10, 40)), Set.of("partition 0", "partition 1"), "sources of the last 30 records");
    }
}
