import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer with a transactional id. */
final class Transactor implements AutoCloseable {
    final String id;
    private final KafkaProducer<String, String> producer;

    /** Ready to begin: older producers of the id are fenced, and what they had open is aborted. */
    Transactor(String id, Map<String, String> config) {
        this.id = id;
        Map<String, Object> all = Connection.with(Map.of("transactional.id", id, "retry.backoff.ms", "20"));
        all.putAll(config);
        producer = new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
        try {
            producer.initTransactions();
        } catch (RuntimeException refused) {
            producer.close(Duration.ZERO);
            throw refused;
        }
    }

    Transactor(String id) {
        this(id, Map.of());
    }

    void begin() {
        producer.beginTransaction();
    }

    /** Writes without waiting: the commit will tell if it is not taken. */
    Future<RecordMetadata> send(TopicPartition partition, String value) {
        return producer.send(new ProducerRecord<>(partition.topic(), partition.partition(), null, value));
    }

    /** Writes the values to the partition, in order, and waits until all are taken. Says where the first one is. */
    long write(TopicPartition partition, String... values) throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (String value : values) sent.add(send(partition, value));
        producer.flush();
        for (Future<RecordMetadata> one : sent) Suite.get(one);
        return Suite.get(sent.get(0)).offset();
    }

    void sendOffsets(Map<TopicPartition, OffsetAndMetadata> offsets, ConsumerGroupMetadata group) {
        producer.sendOffsetsToTransaction(offsets, group);
    }

    void flush() {
        producer.flush();
    }

    void commit() {
        producer.commitTransaction();
    }

    void abort() {
        producer.abortTransaction();
    }

    void end(boolean commits) {
        if (commits) commit();
        else abort();
    }

    /** A whole transaction. */
    void transact(boolean commits, TopicPartition partition, String... values) throws Exception {
        begin();
        write(partition, values);
        end(commits);
    }

    /** Ends without a word: to the broker it looks as if the process had been killed. */
    void crash() {
        producer.close(Duration.ZERO);
    }

    /** Aborts what is open. */
    @Override
    public void close() {
        producer.close(Duration.ofSeconds(20));
    }
}
