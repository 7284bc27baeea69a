import static org.apache.kafka.clients.consumer.AcknowledgeType.ACCEPT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.REJECT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.RELEASE;

import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;

/** A share consumer of scenarios/queue_kill.py, which defines its log. usage: worker NAME QUEUE LOG */
public final class Worker {
    private Worker() {}

    public static void main(String[] args) throws IOException {
        String name = args[1];
        AtomicBoolean stopped = StandardInput.closed();
        // Each poll must return all buffered records.
        try (var consumer = new ShareMember(args[2], Map.of("max.poll.records", 1_000_000)).consumer; var log = new FileOutputStream(args[3], true)) {
            while (!stopped.get()) {
                write(log, name, "poll", List.of());
                var records = consumer.poll(Duration.ofSeconds(1));
                List<ConsumerRecord<String, String>> accepted = new ArrayList<>();
                for (var record : records) {
                    AcknowledgeType type = decide(record);
                    consumer.acknowledge(record, type);
                    if (type == ACCEPT) accepted.add(record);
                }
                write(log, name, "delivered", records);
                write(log, name, "accepting", accepted);
                for (var result : consumer.commitSync().entrySet()) {
                    if (result.getValue().isPresent()) continue;
                    write(log, name, "confirmed", accepted.stream().filter(record -> record.partition() == result.getKey().partition()).toList());
                }
            }
        }
    }

    private static AcknowledgeType decide(ConsumerRecord<String, String> record) {
        return switch (record.value()) {
            case "reject" -> REJECT;
            case "release" -> RELEASE;
            case "retry" -> record.deliveryCount().orElseThrow() == 1 ? RELEASE : ACCEPT;
            default -> ACCEPT;
        };
    }

    private static void write(FileOutputStream log, String name, String event, Iterable<ConsumerRecord<String, String>> records) throws IOException {
        StringBuilder line = new StringBuilder(name + " " + event);
        records.forEach(record -> line.append(' ').append(record.key()));
        log.write((line + "\n").getBytes(StandardCharsets.UTF_8));
    }
}
