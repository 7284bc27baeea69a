import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** A connector that writes the numbers 1 to 100 to the topic with its own name. */
public final class NumberSource extends SourceConnector {
    private String topic;

    @Override
    public void start(Map<String, String> config) {
        topic = config.get("name");
    }

    @Override
    public Class<Counter> taskClass() {
        return Counter.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return List.of(Map.of("topic", topic));
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef();
    }

    @Override
    public String version() {
        return "1";
    }

    @Override
    public void stop() {}

    public static final class Counter extends SourceTask {
        private String topic;
        private long count;

        @Override
        public void start(Map<String, String> config) {
            topic = config.get("topic");
        }

        @Override
        public List<SourceRecord> poll() {
            if (++count > 100) {
                return null;
            }
            return List.of(new SourceRecord(Map.of("topic", topic), Map.of("count", count), topic, Schema.INT64_SCHEMA, count));
        }

        @Override
        public String version() {
            return "1";
        }

        @Override
        public void stop() {}
    }
}
