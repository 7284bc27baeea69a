import static org.apache.kafka.common.IsolationLevel.READ_COMMITTED;
import static org.apache.kafka.common.IsolationLevel.READ_UNCOMMITTED;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** What transactions of the Java client promise: to readers of both isolation levels, to groups, and to producers that fail. */
final class Transactions extends Suite {
    /** As long as no transaction of a test is to end by itself. */
    private static final Map<String, String> PATIENT = Map.of("transaction.timeout.ms", "600000");

    void suite() {
        together(List.of(
            new Case("a transaction that is not ended is aborted after its time-out, and its producer is refused", this::timeout),
            new Case("a group's offsets are committed with the transaction (classic protocol)", () -> groupOffsets("classic")),
            new Case("a group's offsets are committed with the transaction (new protocol)", () -> groupOffsets("consumer")),
            new Case("offsets of a member that the group has gone on without are refused (classic protocol)", () -> lostMember("classic")),
            new Case("offsets of a member that the group has gone on without are refused (new protocol)", () -> lostMember("consumer"))));
        test("committed records are read by both isolation levels, open ones by read_uncommitted only", this::committed);
        test("aborted records are read by read_uncommitted only, and each end takes one offset", this::aborted);
        test("an open transaction holds back read_committed, and nobody else", this::holdsBack);
        test("read_committed is right from every offset amid mixed transactions", this::everyOffset);
        test("an aborted transaction of several segments is left out", this::segments);
        test("a transaction over 60 partitions is committed everywhere, the next one aborted everywhere", this::manyPartitions);
        test("transactions without records, and with offsets only", this::withoutRecords);
        test("a second producer with the same id fences the first", this::fenced);
        test("after a crash the next producer with the id aborts what was open, and goes on", this::crashed);
        test("after an error a transaction cannot be committed; it is aborted, and the next one is committed", this::afterError);
        test("a time-out above transaction.max.timeout.ms is refused", () ->
            refused(KafkaException.class, () -> new Transactor(id("too-patient"), Map.of("transaction.timeout.ms", "2000000000"))));
        test("eight producers at once: each transaction is there as a whole or not at all", this::sideBySide);
    }

    private static String id(String suffix) {
        return PREFIX + "-id-" + suffix;
    }

    private TopicPartition partition(String suffix) throws Exception {
        return new TopicPartition(topic("txn-" + suffix, 1), 0);
    }

    /** Waits until the end of the last transaction has reached the partition; until then, read_committed may see only a beginning of what is wanted. */
    private static void readCommitted(TopicPartition partition, List<String> wanted) throws Exception {
        eventually(partition + " has " + wanted.size() + " committed records", () -> {
            List<String> values = Isolated.values(READ_COMMITTED, partition);
            check(values.size() <= wanted.size() && values.equals(wanted.subList(0, values.size())), "the committed records are " + wanted + ": " + values);
            return values.size() == wanted.size();
        });
    }

    private static long end(IsolationLevel level, TopicPartition partition) {
        try (Isolated reader = new Isolated(level, partition)) {
            return reader.end();
        }
    }

    // ---- what readers see

    private void committed() throws Exception {
        TopicPartition partition = partition("committed");
        try (Transactor transactor = new Transactor(id("committed"), PATIENT)) {
            transactor.begin();
            transactor.write(partition, "one", "two");
            transactor.write(partition, "three");
            same(Isolated.values(READ_UNCOMMITTED, partition), List.of("one", "two", "three"), "read_uncommitted before the commit");
            same(Isolated.values(READ_COMMITTED, partition), List.of(), "read_committed before the commit");
            transactor.commit();
            readCommitted(partition, List.of("one", "two", "three"));
        }
    }

    private void aborted() throws Exception {
        TopicPartition partition = partition("aborted");
        try (Transactor transactor = new Transactor(id("aborted"))) {
            transactor.transact(true, partition, "one", "two");
            transactor.transact(false, partition, "three", "four");
            transactor.transact(true, partition, "five");
        }
        readCommitted(partition, List.of("one", "two", "five"));
        same(Isolated.values(READ_UNCOMMITTED, partition), List.of("one", "two", "three", "four", "five"), "read_uncommitted");
        try (Isolated reader = new Isolated(READ_UNCOMMITTED, partition)) {
            same(reader.records(0).stream().map(ConsumerRecord::offset).toList(), List.of(0L, 1L, 3L, 4L, 6L), "offsets");
            same(reader.end(), 8L, "end");
        }
    }

    private void holdsBack() throws Exception {
        TopicPartition partition = partition("holds-back");
        try (Transactor slow = new Transactor(id("slow"), PATIENT); Transactor quick = new Transactor(id("quick"), PATIENT)) {
            quick.transact(true, partition, "before");
            readCommitted(partition, List.of("before"));
            slow.begin();
            long start = slow.write(partition, "slow");
            quick.transact(true, partition, "quick");
            quick.transact(false, partition, "never");
            same(end(READ_COMMITTED, partition), start, "the last stable offset is where the open transaction begins");
            same(Isolated.values(READ_COMMITTED, partition), List.of("before"), "read_committed");
            same(Isolated.values(READ_UNCOMMITTED, partition), List.of("before", "slow", "quick", "never"), "read_uncommitted");
            slow.commit();
            readCommitted(partition, List.of("before", "slow", "quick"));
            eventually("both levels end at the same offset", () -> end(READ_COMMITTED, partition) == end(READ_UNCOMMITTED, partition));
        }
    }

    /** Transactions of three producers that overlap; every offset is a place to begin reading. */
    private void everyOffset() throws Exception {
        TopicPartition partition = partition("every-offset");
        Random random = new Random(11);
        Map<String, Boolean> outcome = new HashMap<>();
        List<Transactor> transactors = List.of(new Transactor(id("a"), PATIENT), new Transactor(id("b"), PATIENT), new Transactor(id("c"), PATIENT));
        List<String> open = new ArrayList<>(List.of("", "", ""));
        for (int step = 0; step < 90; step++) {
            int who = random.nextInt(3);
            Transactor transactor = transactors.get(who);
            if (open.get(who).isEmpty()) {
                transactor.begin();
                open.set(who, "transaction-" + step);
            } else if (random.nextInt(3) == 0) {
                outcome.put(open.get(who), random.nextBoolean());
                transactor.end(outcome.get(open.get(who)));
                open.set(who, "");
                continue;
            }
            transactor.write(partition, open.get(who) + " " + step);
        }
        // What is open is aborted.
        for (Transactor transactor : transactors) transactor.close();
        eventually("no transaction is open", () -> end(READ_COMMITTED, partition) == end(READ_UNCOMMITTED, partition));
        try (Isolated all = new Isolated(READ_UNCOMMITTED, partition); Isolated committed = new Isolated(READ_COMMITTED, partition)) {
            List<ConsumerRecord<String, String>> records = all.records(0);
            check(records.stream().anyMatch(one -> outcome.getOrDefault(one.value().split(" ")[0], false)), "there are committed transactions");
            for (long from = 0; from <= all.end(); from++) {
                long first = from;
                List<String> wanted = records.stream().filter(one -> one.offset() >= first && outcome.getOrDefault(one.value().split(" ")[0], false))
                    .map(ConsumerRecord::value).toList();
                same(committed.records(from).stream().map(ConsumerRecord::value).toList(), wanted, "committed from offset " + from);
            }
        }
    }

    private void segments() throws Exception {
        String name = PREFIX + "-txn-segments";
        createTopic(name, 1, REPLICATION_FACTOR, Map.of("retention.ms", "-1", "segment.bytes", "1048576"));
        TopicPartition partition = new TopicPartition(name, 0);
        eventually("the topic is ready", () -> end(READ_UNCOMMITTED, partition) == 0);
        String large = "x".repeat(300_000);
        List<String> wanted = new ArrayList<>();
        long amid = 0;
        try (Transactor lengthy = new Transactor(id("long"), PATIENT); Transactor brief = new Transactor(id("short"), PATIENT)) {
            lengthy.begin();
            for (int i = 0; i < 12; i++) {
                amid = lengthy.write(partition, "aborted " + i + large);
                brief.transact(i % 3 > 0, partition, i + large);
                if (i % 3 > 0) wanted.add(i + large);
            }
            lengthy.abort();
            brief.transact(true, partition, "last");
            wanted.add("last");
        }
        eventually("no transaction is open", () -> end(READ_COMMITTED, partition) == end(READ_UNCOMMITTED, partition));
        List<String> values = Isolated.values(READ_COMMITTED, partition);
        check(values.equals(wanted), wanted.size() + " committed records are read, got " + values.size());
        try (Isolated reader = new Isolated(READ_COMMITTED, partition)) {
            same(reader.records(amid).stream().map(one -> one.value().replace("x", "")).toList(), List.of("11", "last"), "from the middle of the aborted transaction");
        }
    }

    private void manyPartitions() throws Exception {
        String name = topic("txn-many", 60);
        List<TopicPartition> partitions = IntStream.range(0, 60).mapToObj(number -> new TopicPartition(name, number)).toList();
        try (Transactor transactor = new Transactor(id("many"))) {
            for (boolean commits : List.of(true, false, true)) {
                transactor.begin();
                for (TopicPartition partition : partitions) transactor.send(partition, commits ? "committed" : "aborted");
                transactor.flush();
                transactor.end(commits);
            }
        }
        for (TopicPartition partition : partitions) readCommitted(partition, List.of("committed", "committed"));
    }

    @SuppressWarnings("removal") // Only this constructor commits offsets without a group member.
    private void withoutRecords() throws Exception {
        TopicPartition partition = partition("without-records");
        String group = PREFIX + "-txn-without-records";
        try (Transactor transactor = new Transactor(id("without-records"))) {
            for (boolean commits : List.of(true, false)) {
                transactor.begin();
                transactor.end(commits);
            }
            for (long offset : List.of(5L, 6L)) {
                transactor.begin();
                transactor.sendOffsets(Map.of(partition, new OffsetAndMetadata(offset)), new ConsumerGroupMetadata(group));
                transactor.end(offset == 5);
            }
            transactor.transact(true, partition, "a record");
        }
        readCommitted(partition, List.of("a record"));
        eventually("the committed offset is there", () -> committedOffset(group, partition) == 5);
    }

    private void sideBySide() throws Exception {
        String name = topic("txn-side-by-side", 4);
        List<TopicPartition> partitions = IntStream.range(0, 4).mapToObj(number -> new TopicPartition(name, number)).toList();
        ExecutorService threads = Executors.newFixedThreadPool(8);
        List<Future<List<String>>> producers = IntStream.range(0, 8).mapToObj(who -> threads.submit(() -> manyTransactions(who, partitions))).toList();
        threads.shutdown();
        List<String> wanted = new ArrayList<>();
        for (Future<List<String>> producer : producers) wanted.addAll(get(producer));
        Collections.sort(wanted);
        for (TopicPartition partition : partitions) {
            eventually("no transaction is open", () -> end(READ_COMMITTED, partition) == end(READ_UNCOMMITTED, partition));
            same(Isolated.values(READ_COMMITTED, partition).stream().sorted().toList(), wanted, "committed transactions in " + partition);
        }
    }

    /** 25 transactions with a record in each partition; returns the names of those that are committed, three of four. */
    private static List<String> manyTransactions(int who, List<TopicPartition> partitions) {
        Random random = new Random(who);
        List<String> committed = new ArrayList<>();
        try (Transactor transactor = new Transactor(id("side-" + who))) {
            for (int number = 0; number < 25; number++) {
                String name = who + " " + number;
                boolean commits = random.nextInt(4) > 0;
                transactor.begin();
                for (TopicPartition partition : partitions) transactor.send(partition, name);
                // Otherwise the client can send EndTxn first and these records in its next transaction: see docs/troubleshoot.md.
                transactor.flush();
                transactor.end(commits);
                if (commits) committed.add(name);
            }
        }
        return committed;
    }

    // ---- groups

    /** -1 when there is none. */
    private long committedOffset(String group, TopicPartition partition) throws Exception {
        OffsetAndMetadata offset = get(admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata()).get(partition);
        return offset == null ? -1 : offset.offset();
    }

    private KafkaConsumer<String, String> member(String group, String protocol, TopicPartition partition) {
        KafkaConsumer<String, String> member = new KafkaConsumer<>(Connection.with(Map.of("group.id", group, "group.protocol", protocol,
            "auto.offset.reset", "earliest", "enable.auto.commit", "false", "isolation.level", "read_committed")), new StringDeserializer(), new StringDeserializer());
        member.subscribe(List.of(partition.topic()));
        return member;
    }

    private static void poll(KafkaConsumer<String, String> member, int count) throws Exception {
        int[] read = {0};
        eventually(count + " records are read by the group", () -> (read[0] += member.poll(Duration.ofMillis(100)).count()) >= count);
        same(read[0], count, "records read");
    }

    private void groupOffsets(String protocol) throws Exception {
        TopicPartition input = partition("input-" + protocol), output = partition("output-" + protocol);
        String group = PREFIX + "-txn-" + protocol;
        try (Transactor transactor = new Transactor(id("offsets-" + protocol), PATIENT); KafkaConsumer<String, String> member = member(group, protocol, input)) {
            transactor.transact(true, input, "a", "b", "c");
            poll(member, 3);
            for (boolean commits : List.of(false, true)) {
                transactor.begin();
                transactor.write(output, commits ? "committed" : "aborted");
                transactor.sendOffsets(Map.of(input, new OffsetAndMetadata(3, commits ? "committed" : "aborted")), member.groupMetadata());
                same(committedOffset(group, input), -1L, "offset amid the transaction");
                refused(TimeoutException.class, () -> member.committed(Set.of(input), Duration.ofSeconds(1)));
                transactor.end(commits);
                if (!commits) {
                    check(member.committed(Set.of(input)).get(input) == null, "an aborted transaction leaves no offset");
                }
            }
            same(member.committed(Set.of(input)).get(input), new OffsetAndMetadata(3, "committed"), "the group's offset");
            readCommitted(output, List.of("committed"));
            transactor.transact(true, input, "d");
        }
        try (KafkaConsumer<String, String> next = member(group, protocol, input)) {
            poll(next, 1);
        }
    }

    private void lostMember(String protocol) throws Exception {
        TopicPartition input = partition("lost-" + protocol), output = partition("lost-output-" + protocol);
        String group = PREFIX + "-txn-lost-" + protocol;
        Map<TopicPartition, OffsetAndMetadata> offsets = Map.of(input, new OffsetAndMetadata(2));
        ConsumerGroupMetadata lost;
        try (Transactor transactor = new Transactor(id("lost-" + protocol), PATIENT)) {
            transactor.transact(true, input, "a", "b");
            try (KafkaConsumer<String, String> member = member(group, protocol, input)) {
                poll(member, 2);
                lost = member.groupMetadata();
            }
            try (KafkaConsumer<String, String> member = member(group, protocol, input)) {
                poll(member, 2);
                transactor.begin();
                transactor.write(output, "twice");
                refused(CommitFailedException.class, () -> { transactor.sendOffsets(offsets, lost); return null; });
                transactor.abort();
                transactor.begin();
                transactor.write(output, "once");
                transactor.sendOffsets(offsets, member.groupMetadata());
                transactor.commit();
                same(member.committed(Set.of(input)).get(input), offsets.get(input), "the group's offset");
            }
            readCommitted(output, List.of("once"));
        }
    }

    // ---- producers that fail

    private static boolean isFenced(Exception error) {
        return error instanceof ProducerFencedException || error instanceof InvalidProducerEpochException;
    }

    private void fenced() throws Exception {
        TopicPartition partition = partition("fenced");
        try (Transactor first = new Transactor(id("fenced"), PATIENT)) {
            first.transact(true, partition, "first");
            first.begin();
            first.write(partition, "aborted by the second");
            try (Transactor second = new Transactor(id("fenced"), PATIENT)) {
                Exception error = refused(KafkaException.class, () -> { first.commit(); return null; });
                check(isFenced(error), "the first is told that it is fenced: " + error);
                second.transact(true, partition, "second");
            }
        }
        readCommitted(partition, List.of("first", "second"));
    }

    private void crashed() throws Exception {
        TopicPartition partition = partition("crashed");
        List<String> wanted = new ArrayList<>();
        for (int life = 0; life < 5; life++) {
            Transactor transactor = new Transactor(id("crashed"), PATIENT);
            same(end(READ_COMMITTED, partition), end(READ_UNCOMMITTED, partition), "nothing is open once the id has a new producer: the last stable offset");
            transactor.transact(true, partition, "life " + life);
            wanted.add("life " + life);
            transactor.begin();
            transactor.write(partition, "lost " + life);
            transactor.crash();
        }
        new Transactor(id("crashed")).close();
        readCommitted(partition, wanted);
    }

    private void afterError() throws Exception {
        TopicPartition partition = partition("after-error");
        try (Transactor transactor = new Transactor(id("after-error"), Map.of("max.request.size", "4000000"))) {
            transactor.begin();
            transactor.write(partition, "aborted");
            refused(RecordTooLargeException.class, () -> transactor.write(partition, "x".repeat(2_000_000)));
            refused(KafkaException.class, () -> { transactor.commit(); return null; });
            transactor.abort();
            transactor.transact(true, partition, "committed");
        }
        readCommitted(partition, List.of("committed"));
    }

    private void timeout() throws Exception {
        TopicPartition partition = partition("timeout");
        try (Transactor late = new Transactor(id("timeout"), Map.of("transaction.timeout.ms", "1500"))) {
            late.begin();
            long start = late.write(partition, "too late");
            eventually("the transaction is aborted", () -> end(READ_COMMITTED, partition) > start);
            refused(KafkaException.class, () -> { late.commit(); return null; });
        }
        try (Transactor next = new Transactor(id("timeout"))) {
            next.transact(true, partition, "in time");
        }
        readCommitted(partition, List.of("in time"));
    }
}
