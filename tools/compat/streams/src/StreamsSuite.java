import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.streams.StreamsConfig;

/**
 * Kafka Streams: words are counted at least once, and the counts survive restarts; with `transactions` they are counted exactly once, though the application is killed.
 * usage: StreamsSuite SCRATCH [transactions KILLS]   KILLS is a number, or `-`: once for each line on the standard input, until that is closed
 */
public final class StreamsSuite extends Fixture {
    private WordCount running;

    private StreamsSuite(Path scratch) {
        super(scratch);
    }

    public static void main(String[] args) throws Exception {
        StreamsSuite suite = new StreamsSuite(Path.of(args[0]));
        if (args.length == 1) suite.run();
        else suite.transactions(args[2]);
        suite.exit();
    }

    @Override
    List<String> instanceArguments(String stateDirectory) {
        return List.of("WordCount", application, input, output, stateDirectory, StreamsConfig.EXACTLY_ONCE_V2);
    }

    @Override
    GroupState groupState() throws Exception {
        return get(admin.describeConsumerGroups(List.of(application)).all()).get(application).groupState();
    }

    private void run() throws Exception {
        get(admin.createTopics(List.of(topic(input), topic(output))).all());
        test("words are counted through a repartition topic", this::count);
        test("the internal topics have the partitions and configs that Streams wants", this::internalTopics);
        test("the group of the application is described", this::group);
        test("the changelog holds the last count of every word", this::changelog);
        test("what is counted is deleted from the repartition topic", this::purge);
        test("a restart without the state directory restores the counts from the changelog and goes on", this::restartWithNothing);
        test("a restart with the state directory restores nothing and goes on", this::restartWithState);
        test("two instances share the work, one closes, nothing is lost", this::twoInstances);
        if (running != null) running.close();
    }

    private void transactions(String kills) throws Exception {
        get(admin.createTopics(List.of(topic(input), topic(output))).all());
        test("with exactly_once_v2 every word counts once, though instances are killed" + (kills.equals("-") ? "" : " " + kills + " times"),
            () -> killed(kills));
    }

    private WordCount start(Path directory) {
        return new WordCount(application, input, output, directory, StreamsConfig.AT_LEAST_ONCE);
    }

    /** The last value of every key of a topic. */
    private Map<String, Long> last(String topic) throws Exception {
        Map<String, Long> values = new HashMap<>();
        read(topic, "read_uncommitted", record -> values.put(record.key(), record.value()));
        return values;
    }

    private void counted(WordCount... instances) throws Exception {
        for (WordCount one : instances) eventually("the application runs", one::running);
        eventually("the output has the right counts", () -> {
            for (WordCount one : instances) one.running();
            return last(output).equals(wanted);
        });
    }

    private void stored() throws Exception {
        eventually("the store has the right counts", () -> running.counts().equals(wanted));
    }

    private void count() throws Exception {
        write(2_000);
        running = start(state);
        counted(running);
        stored();
    }

    private void internalTopics() throws Exception {
        var topics = get(admin.describeTopics(List.of(changelog, repartition)).allTopicNames());
        same(topics.get(changelog).partitions().size(), PARTITIONS, "partitions of the changelog");
        same(topics.get(repartition).partitions().size(), PARTITIONS, "partitions of the repartition topic");
        same(config(changelog, "cleanup.policy"), "compact", "the changelog's clean-up");
        same(config(repartition, "cleanup.policy"), "delete", "the repartition topic's clean-up");
        same(config(repartition, "retention.ms"), "-1", "the repartition topic's retention");
    }

    private void group() throws Exception {
        ConsumerGroupDescription group = get(admin.describeConsumerGroups(List.of(application)).all()).get(application);
        same(group.groupState(), GroupState.STABLE, "state");
        same(group.partitionAssignor(), "stream", "assignor");
        same(group.members().size(), 2, "members: one for each thread");
        Set<String> topics = group.members().stream().flatMap(one -> one.assignment().topicPartitions().stream()).map(TopicPartition::topic).collect(Collectors.toSet());
        same(topics, Set.of(input, repartition), "topics assigned");
    }

    private void changelog() throws Exception {
        eventually("the changelog has the counts", () -> last(changelog).equals(wanted));
    }

    private void purge() throws Exception {
        Map<TopicPartition, OffsetSpec> first = new HashMap<>(), end = new HashMap<>();
        for (int p = 0; p < PARTITIONS; p++) {
            first.put(new TopicPartition(repartition, p), OffsetSpec.earliest());
            end.put(new TopicPartition(repartition, p), OffsetSpec.latest());
        }
        eventually("the repartition topic is empty", () -> {
            var begins = get(admin.listOffsets(first).all());
            var ends = get(admin.listOffsets(end).all());
            return ends.entrySet().stream().allMatch(one -> begins.get(one.getKey()).offset() == one.getValue().offset())
                && ends.values().stream().mapToLong(one -> one.offset()).sum() == wanted.values().stream().mapToLong(Long::longValue).sum();
        });
    }

    private void restartWithNothing() throws Exception {
        running.close();
        remove(state);
        write(1_000);
        running = start(state);
        counted(running);
        // Every word was in the changelog at least once; compaction may have removed the rest.
        check(running.restored() >= WORDS.size(), "the changelog was read: " + running.restored());
        stored();
        changelog();
    }

    private void restartWithState() throws Exception {
        running.close();
        running = start(state);
        write(500);
        counted(running);
        same(running.restored(), 0L, "records restored");
        stored();
    }

    private void twoInstances() throws Exception {
        try (WordCount second = start(state.resolveSibling("state-2"))) {
            eventually("the second has work", () -> running.running() && second.running() && !second.counts().isEmpty());
            write(500);
            counted(running, second);
        }
        eventually("the first has everything", () -> running.running() && running.counts().equals(wanted));
        write(200);
        counted(running);
        stored();
    }

    private static void remove(Path directory) throws IOException {
        try (Stream<Path> files = Files.walk(directory)) {
            for (Path file : files.sorted(Comparator.reverseOrder()).toList()) Files.delete(file);
        }
    }
}
