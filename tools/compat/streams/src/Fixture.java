import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** What the suites share: an application's topics and input, its instances as processes, and assertions. */
abstract class Fixture {
    private static final Duration DEADLINE = Duration.ofSeconds(60);
    static final int PARTITIONS = 3;
    static final short REPLICATION_FACTOR = Short.parseShort(System.getenv().getOrDefault("REPLICATION_FACTOR", "1"));
    static final List<String> WORDS = List.of("the", "quick", "brown", "fox", "jumps", "over", "lazy", "dog", "and", "runs", "away", "again");

    final String application = "streams-" + ProcessHandle.current().pid() + "-" + System.currentTimeMillis() % 100_000_000;
    final String input = application + "-lines", output = application + "-output";
    final String changelog = application + "-" + WordCount.STORE + "-changelog", repartition = application + "-words-repartition";
    final Admin admin = Admin.create(Connection.with(Map.of()));
    final Path state;
    private final Random random = new Random(7);
    final Map<String, Long> wanted = new HashMap<>();
    final List<Process> instances = new ArrayList<>();
    private int passed;
    private int failed;

    Fixture(Path scratch) {
        state = scratch.resolve("state");
    }

    /** The main class of an instance, and its arguments. */
    abstract List<String> instanceArguments(String stateDirectory);

    abstract GroupState groupState() throws Exception;

    /** Stops the instances and ends the process with the verdict. */
    void exit() throws InterruptedException {
        for (Process instance : instances) instance.destroyForcibly().waitFor();
        admin.close();
        System.out.println(passed + " passed, " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }

    NewTopic topic(String name) {
        return new NewTopic(name, PARTITIONS, REPLICATION_FACTOR).configs(Map.of("retention.ms", "-1"));
    }

    /** Writes so many lines, and counts their words the plain way. */
    void write(int lines) throws Exception {
        try (KafkaProducer<String, String> producer =
                new KafkaProducer<>(Connection.with(Map.of()), new StringSerializer(), new StringSerializer())) {
            List<Future<?>> sent = new ArrayList<>();
            for (int i = 0; i < lines; i++) {
                StringBuilder line = new StringBuilder();
                for (int w = 0; w < 6; w++) {
                    String word = WORDS.get(random.nextInt(WORDS.size()));
                    wanted.merge(word, 1L, Long::sum);
                    line.append(w == 0 ? "" : " ").append(random.nextBoolean() ? word : word.toUpperCase(Locale.ROOT));
                }
                sent.add(producer.send(new ProducerRecord<>(input, i % PARTITIONS, null, line.toString())));
            }
            for (Future<?> one : sent) get(one);
        }
    }

    /** Reads a topic from the start to its present end for the isolation level. */
    void read(String topic, String isolation, java.util.function.Consumer<ConsumerRecord<String, Long>> onRecord) throws Exception {
        Map<String, Object> config = Connection.with(Map.of("isolation.level", isolation));
        try (Consumer<String, Long> consumer = new KafkaConsumer<>(config, new StringDeserializer(), new LongDeserializer())) {
            List<TopicPartition> all = consumer.partitionsFor(topic).stream().map(one -> new TopicPartition(topic, one.partition())).toList();
            consumer.assign(all);
            consumer.seekToBeginning(all);
            Map<TopicPartition, Long> ends = consumer.endOffsets(all);
            eventually("the topic is read", () -> {
                for (ConsumerRecord<String, Long> record : consumer.poll(Duration.ofMillis(100))) onRecord.accept(record);
                return all.stream().allMatch(one -> consumer.position(one) >= ends.get(one));
            });
        }
    }

    String config(String topic, String name) throws Exception {
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        return get(admin.describeConfigs(List.of(resource)).all()).get(resource).get(name).value();
    }

    // ---- exactly once

    /** Two instances, one of which is killed `count` times (`-`: for each line of input); after each kill the counts have to go on. The output has to have every count of every word from 1 on, once and in order. */
    void killed(String count) throws Exception {
        Stream<?> kills = count.equals("-") ? new BufferedReader(new InputStreamReader(System.in)).lines() : IntStream.range(0, Integer.parseInt(count)).boxed();
        instances.addAll(List.of(process(0), process(1)));
        int killed = 0;
        long longest = 0;
        for (Iterator<?> more = kills.iterator(); more.hasNext(); more.next()) {
            // Before the lines are written: they may all be counted before somebody looks.
            long before = committed().values().stream().mapToLong(List::size).sum();
            write(100);
            long waits = System.nanoTime();
            try {
                eventually("counting goes on after " + killed + " kills", () -> {
                    for (Process instance : instances) check(instance.isAlive(), "no instance ends by itself");
                    return committed().values().stream().mapToLong(List::size).sum() > before;
                });
            } catch (AssertionError stuck) {
                throw new AssertionError(stuck.getMessage() + "; " + situation());
            }
            longest = Math.max(longest, System.nanoTime() - waits);
            write(100);
            int victim = random.nextInt(instances.size());
            instances.get(victim).destroyForcibly().waitFor();
            instances.set(victim, process(victim));
            killed++;
        }
        System.out.printf("   streams: counting went on within %.1f s%n", longest / 1e9);
        write(100);
        long all = wanted.values().stream().mapToLong(Long::longValue).sum();
        eventually("all words are counted", () -> committed().values().stream().mapToLong(List::size).sum() >= all);
        checkExactCounts();
    }

    void checkExactCounts() throws Exception {
        Map<String, List<Long>> counts = committed();
        same(counts.keySet(), wanted.keySet(), "words");
        for (String word : wanted.keySet()) same(counts.get(word), LongStream.rangeClosed(1, wanted.get(word)).boxed().toList(), "counts of " + word);
    }

    /** What a transaction or the group may be waiting for. */
    private String situation() throws Exception {
        Set<TransactionState> settled = Set.of(TransactionState.EMPTY, TransactionState.COMPLETE_COMMIT, TransactionState.COMPLETE_ABORT);
        var open = get(admin.listTransactions().all()).stream().filter(one -> !settled.contains(one.state()));
        return "the group is " + groupState() + ", transactions: " + open.toList();
    }

    private Process process(int number) throws IOException {
        List<String> command = new ArrayList<>(List.of(ProcessHandle.current().info().command().orElse("java"), "-Xmx192m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=" + System.getenv().getOrDefault("COMPAT_LOG", "off"), "-Dorg.slf4j.simpleLogger.showDateTime=true",
            "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS", "-cp", System.getProperty("java.class.path")));
        command.addAll(instanceArguments(state.resolveSibling("instance-" + number).toString()));
        return new ProcessBuilder(command).inheritIO().redirectInput(ProcessBuilder.Redirect.PIPE).start();
    }

    /** All values of every key in the output that are committed. */
    private Map<String, List<Long>> committed() throws Exception {
        Map<String, List<Long>> values = new HashMap<>();
        read(output, "read_committed", record -> values.computeIfAbsent(record.key(), word -> new ArrayList<>()).add(record.value()));
        return values;
    }

    // ---- helpers

    interface Body { void run() throws Exception; }

    void test(String name, Body body) {
        long started = System.nanoTime();
        try {
            body.run();
            passed++;
            System.out.printf("ok streams: %s (%.2f s)%n", name, (System.nanoTime() - started) / 1e9);
        } catch (Exception | AssertionError error) {
            failed++;
            System.out.printf("FAILED streams: %s (%.2f s): %s%s%n", name, (System.nanoTime() - started) / 1e9, error,
                Optional.ofNullable(error.getCause()).map(cause -> ": " + cause).orElse(""));
            if (System.getenv("COMPAT_LOG") != null) error.printStackTrace(System.out);
        }
    }

    static void check(boolean holds, String what) {
        if (!holds) throw new AssertionError("does not hold: " + what);
    }

    static void same(Object got, Object wanted, String what) {
        if (!wanted.equals(got)) throw new AssertionError(what + ": expected " + wanted + ", got " + got);
    }

    static void eventually(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + DEADLINE.toNanos();
        while (!condition.call()) {
            check(System.nanoTime() < deadline, "in time: " + what);
            Thread.sleep(100);
        }
    }

    static <T> T get(Future<T> future) throws Exception {
        return future.get(DEADLINE.toSeconds(), TimeUnit.SECONDS);
    }
}
