import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Copies a topic into another one of as many partitions until standard input is closed: what a poll returns is a transaction with the group's offsets, and some of these
 * are aborted by chance. scenarios/copy_confluent.py is the same.
 * usage: copy NAME GROUP INPUT OUTPUT ABORTED LOG   ABORTED is the share of transactions that are aborted; a line of LOG is an outcome with the number of records
 * With COPY_PROTOCOL (classic or consumer), the clients use that group protocol and their default timeouts and backoff.
 */
public final class Copy {
    private static final String PROTOCOL = System.getenv("COPY_PROTOCOL");

    private final String name;
    private final String output;
    private final double aborted;
    private final PrintStream log;
    private final Random random = new Random();
    private final KafkaConsumer<byte[], byte[]> consumer;
    private KafkaProducer<byte[], byte[]> producer;

    private Copy(String name, String group, String input, String output, double aborted, PrintStream log) {
        this.name = name;
        this.output = output;
        this.aborted = aborted;
        this.log = log;
        Map<String, Object> config = Connection.with(Map.of("group.id", group, "enable.auto.commit", "false", "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "max.poll.records", "100"));
        if (PROTOCOL != null) {
            config.put("group.protocol", PROTOCOL);
        } else {
            // Members of other makes share the group.
            config.putAll(Map.of("partition.assignment.strategy", "org.apache.kafka.clients.consumer.RangeAssignor", "session.timeout.ms", "6000",
                "heartbeat.interval.ms", "500", "metadata.max.age.ms", "1000"));
        }
        consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(input));
    }

    public static void main(String[] args) throws IOException {
        AtomicBoolean stop = StandardInput.closed();
        try (PrintStream log = new PrintStream(new FileOutputStream(args[6]), true)) {
            Copy copy = new Copy(args[1], args[2], args[3], args[4], Double.parseDouble(args[5]), log);
            while (!stop.get()) copy.transact();
            copy.consumer.close();
            if (copy.producer != null) copy.producer.close();
        }
    }

    private void transact() {
        ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(100));
        if (records.isEmpty()) return;
        try {
            if (producer == null) producer = newProducer();
            producer.beginTransaction();
            for (ConsumerRecord<byte[], byte[]> record : records) producer.send(new ProducerRecord<>(output, record.partition(), record.key(), record.value()));
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            if (random.nextDouble() >= aborted) {
                producer.commitTransaction();
                log.println("committed " + records.count());
                return;
            }
        } catch (KafkaException error) {
            log.println("error " + error.toString().replace('\n', ' '));
        }
        abort(records.count());
        goBack();
    }

    private KafkaProducer<byte[], byte[]> newProducer() {
        Map<String, Object> config = Connection.with(Map.of("transactional.id", name));
        if (PROTOCOL == null) config.putAll(Map.of("transaction.timeout.ms", "10000", "metadata.max.age.ms", "1000", "retry.backoff.ms", "20"));
        KafkaProducer<byte[], byte[]> made = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        try {
            made.initTransactions();
        } catch (KafkaException error) {
            made.close(Duration.ZERO);
            throw error;
        }
        return made;
    }

    /** Ends the transaction; if the producer cannot, the next one with its id will. */
    private void abort(int count) {
        if (producer == null) return;
        try {
            producer.abortTransaction();
            log.println("aborted " + count);
        } catch (KafkaException | IllegalStateException error) {
            log.println("replaced " + error.toString().replace('\n', ' '));
            producer.close(Duration.ZERO);
            producer = null;
        }
    }

    /** To the offsets that the group has. Where a transaction may still be open, a producer has to end it first. */
    private void goBack() {
        while (true) {
            try {
                if (producer == null) producer = newProducer();
                Set<TopicPartition> partitions = consumer.assignment();
                Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(partitions);
                for (TopicPartition partition : partitions) {
                    if (committed.get(partition) == null) consumer.seekToBeginning(List.of(partition));
                    else consumer.seek(partition, committed.get(partition));
                }
                return;
            } catch (KafkaException error) {
                log.println("waits " + error.toString().replace('\n', ' '));
            }
        }
    }
}
