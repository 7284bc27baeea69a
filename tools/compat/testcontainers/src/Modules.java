import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image named by the argument with each of Testcontainers' Kafka classes, and reads a record back. */
public final class Modules {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[0]);
        var confluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        roundTrip(new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka")), KafkaContainer::getBootstrapServers);
        roundTrip(new ConfluentKafkaContainer(confluent), ConfluentKafkaContainer::getBootstrapServers);
        roundTrip(new org.testcontainers.containers.KafkaContainer(confluent), container -> container.getBootstrapServers());
    }

    private static <C extends GenericContainer<C>> void roundTrip(C container, Function<C, String> bootstrap) throws Exception {
        try (container) {
            container.start();
            Map<String, Object> config = Map.of("bootstrap.servers", bootstrap.apply(container), "group.id", "test", "auto.offset.reset", "earliest");
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
                    var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                producer.send(new ProducerRecord<>("greetings", "hello")).get();
                consumer.subscribe(List.of("greetings"));
                var records = consumer.poll(Duration.ofSeconds(60));
                if (records.count() != 1 || !records.iterator().next().value().equals("hello")) {
                    throw new AssertionError(container.getClass().getName() + " did not return the record:\n" + container.getLogs());
                }
            }
        }
    }
}
