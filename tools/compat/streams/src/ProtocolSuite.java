import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.PrintStream;
import java.net.Proxy;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.ToIntFunction;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.StreamsGroupDescription;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.LongSerializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.tools.StreamsResetter;
import org.apache.kafka.tools.streams.StreamsGroupCommand;

/**
 * Streams groups (KIP-1071): two instances of {@link WeightedWords} under kills, and Kafka's tools on their group.
 * usage: ProtocolSuite SCRATCH KILLS
 */
final class ProtocolSuite extends Fixture {
    /** Not that of the input, so that the repartition topic has to follow the table that it is joined with. */
    private static final int WEIGHT_PARTITIONS = 2;

    private final String weights = application + "-weights", weighted = application + "-weighted";

    private ProtocolSuite(Path scratch) {
        super(scratch);
    }

    public static void main(String[] args) throws Exception {
        ProtocolSuite suite = new ProtocolSuite(Path.of(args[0]));
        suite.prepare();
        suite.test("with group.protocol=streams every word counts once, though instances are killed", () -> suite.killed(args[1]));
        suite.test("the join is exact, through topics that the broker has copartitioned", suite::join);
        suite.test("interactive queries find every count on its active task and on its standby", suite::queries);
        suite.test("kafka-streams-groups lists and describes the group", suite::describe);
        suite.test("instances that close leave the group", suite::close);
        suite.test("kafka-streams-application-reset rewinds the input and deletes the internal topics", suite::reset);
        suite.test("kafka-streams-groups resets and deletes offsets, and deletes the group", suite::delete);
        suite.exit();
    }

    @Override
    List<String> instanceArguments(String stateDirectory) {
        return List.of("WeightedWords", application, stateDirectory);
    }

    @Override
    GroupState groupState() throws Exception {
        return group().groupState();
    }

    private StreamsGroupDescription group() throws Exception {
        return get(admin.describeStreamsGroups(List.of(application)).all()).get(application);
    }

    private void prepare() throws Exception {
        get(admin.createTopics(List.of(topic(input), topic(output), topic(weighted), new NewTopic(weights, WEIGHT_PARTITIONS, REPLICATION_FACTOR))).all());
        AlterConfigOp standby = new AlterConfigOp(new ConfigEntry("streams.num.standby.replicas", "1"), AlterConfigOp.OpType.SET);
        get(admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, application), List.of(standby))).all());
        try (var producer = new KafkaProducer<>(Connection.with(Map.of()), new StringSerializer(), new LongSerializer())) {
            for (String word : WORDS) get(producer.send(new ProducerRecord<>(weights, word, (long) word.length())));
        }
    }

    private void join() throws Exception {
        var topics = get(admin.describeTopics(List.of(changelog, repartition)).allTopicNames());
        topics.forEach((name, topic) -> same(topic.partitions().size(), WEIGHT_PARTITIONS, "partitions of " + name));
        same(config(changelog, "cleanup.policy"), "compact", "cleanup.policy of the changelog");
        Map<String, Long> expected = new HashMap<>(wanted), found = new HashMap<>();
        expected.replaceAll((word, count) -> count * word.length());
        eventually("the join has every weighted count", () -> {
            read(weighted, "read_committed", record -> found.put(record.key(), record.value()));
            return found.equals(expected);
        });
    }

    private void queries() throws Exception {
        for (String word : WORDS) {
            eventually("both instances have the route and the count of " + word, () -> {
                StreamsGroupDescription group = group();
                List<Integer> ports = group.members().stream().map(member -> member.userEndpoint().orElseThrow().port()).distinct().toList();
                if (group.groupState() != GroupState.STABLE || ports.size() != 2) return false;
                int a = ports.get(0), b = ports.get(1);
                Set<String> valid = Set.of(a + " [" + b + "] " + wanted.get(word), b + " [" + a + "] " + wanted.get(word));
                String response = query(a, word);
                return valid.contains(response) && response.equals(query(b, word));
            });
        }
    }

    private static String query(int port, String word) {
        try (InputStream body = URI.create("http://127.0.0.1:" + port + "/" + word).toURL().openConnection(Proxy.NO_PROXY).getInputStream()) {
            return new String(body.readAllBytes(), StandardCharsets.UTF_8);
        } catch (IOException killed) {
            return killed.toString();
        }
    }

    private void describe() {
        contains(tool(StreamsGroupCommand::execute, "--list --state"), application);
        contains(groupsTool("--describe --state --verbose"), application, "Stable");
        contains(groupsTool("--describe --members --verbose"), "ACTIVE", "STANDBY");
        contains(groupsTool("--describe --offsets --verbose"), input, weights, repartition);
    }

    private void close() throws Exception {
        for (Process instance : instances) instance.getOutputStream().close();
        for (Process instance : instances) same(get(instance.onExit()).exitValue(), 0, "exit status");
        eventually("the group is empty", () -> groupState() == GroupState.EMPTY);
        checkExactCounts();
    }

    private void reset() throws Exception {
        tool(new StreamsResetter()::execute, "--application-id " + application + " --input-topics " + input);
        same(inputOffsets(), Set.of(0L), "offsets");
        eventually("the internal topics are deleted", () -> get(admin.listTopics().names()).stream().noneMatch(Set.of(changelog, repartition)::contains));
    }

    private void delete() throws Exception {
        groupsTool("--reset-offsets --to-offset 5 --execute --input-topic " + input);
        same(inputOffsets(), Set.of(5L), "offsets");
        groupsTool("--delete-offsets --input-topic " + input);
        same(inputOffsets(), Set.of(), "offsets");
        groupsTool("--delete --delete-all-internal-topics");
        check(!tool(StreamsGroupCommand::execute, "--list").contains(application), "the group is deleted");
    }

    private Set<Long> inputOffsets() throws Exception {
        var offsets = get(admin.listConsumerGroupOffsets(application).partitionsToOffsetAndMetadata()).entrySet().stream();
        return offsets.filter(entry -> entry.getKey().topic().equals(input)).map(entry -> entry.getValue().offset()).collect(Collectors.toSet());
    }

    private String groupsTool(String options) {
        return tool(StreamsGroupCommand::execute, "--group " + application + " " + options);
    }

    /** Runs a tool in this JVM, which saves its startup time, and returns its output. */
    private static String tool(ToIntFunction<String[]> main, String options) {
        List<String> arguments = new ArrayList<>(List.of(options.split(" ")));
        arguments.addAll(List.of("--bootstrap-server", System.getenv("BOOTSTRAP")));
        String properties = System.getenv().getOrDefault("CLIENT_PROPERTIES", "");
        if (!properties.isEmpty()) arguments.addAll(List.of("--command-config", properties));
        PrintStream original = System.out;
        ByteArrayOutputStream captured = new ByteArrayOutputStream();
        System.setOut(new PrintStream(captured, true));
        try {
            same(main.applyAsInt(arguments.toArray(String[]::new)), 0, "exit status of " + options + " after " + captured);
        } finally {
            System.setOut(original);
        }
        return captured.toString();
    }

    private static void contains(String text, String... parts) {
        for (String part : parts) check(text.contains(part), part + " is in " + text);
    }
}
