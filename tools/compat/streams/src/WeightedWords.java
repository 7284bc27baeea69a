import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyQueryMetadata;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/**
 * An exactly-once application on group.protocol=streams. It counts words, joins the counts with a table of weights, and serves interactive queries.
 * usage: WeightedWords APPLICATION STATE   It closes when its standard input does.
 */
final class WeightedWords {
    private WeightedWords() {}

    public static void main(String[] args) throws Exception {
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        Properties properties = Connection.properties();
        properties.putAll(Map.of(
            StreamsConfig.APPLICATION_ID_CONFIG, args[0],
            StreamsConfig.STATE_DIR_CONFIG, args[1],
            StreamsConfig.GROUP_PROTOCOL_CONFIG, "streams",
            StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2,
            StreamsConfig.APPLICATION_SERVER_CONFIG, "127.0.0.1:" + server.getAddress().getPort(),
            StreamsConfig.NUM_STREAM_THREADS_CONFIG, 2,
            StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 200,
            StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0));
        KafkaStreams streams = new KafkaStreams(topology(args[0]), properties);
        streams.setUncaughtExceptionHandler(failure -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        server.createContext("/", exchange -> {
            try (exchange) {
                byte[] body = query(streams, exchange.getRequestURI().getPath().substring(1)).getBytes(StandardCharsets.UTF_8);
                exchange.sendResponseHeaders(200, body.length);
                exchange.getResponseBody().write(body);
            }
        });
        server.start();
        System.in.readAllBytes();
        System.exit(streams.close(Duration.ofSeconds(30)) ? 0 : 1);
    }

    private static Topology topology(String application) {
        StreamsBuilder builder = new StreamsBuilder();
        KTable<String, Long> counts = builder.stream(application + "-lines", Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> List.of(line.toLowerCase(Locale.ROOT).split(" ")))
            .groupBy((key, word) -> word, Grouped.with("words", Serdes.String(), Serdes.String()))
            .count(Materialized.as(WordCount.STORE));
        counts.toStream().to(application + "-output", Produced.with(Serdes.String(), Serdes.Long()));
        counts.join(builder.table(application + "-weights", Consumed.with(Serdes.String(), Serdes.Long())), (count, weight) -> count * weight)
            .toStream().to(application + "-weighted", Produced.with(Serdes.String(), Serdes.Long()));
        return builder.build();
    }

    /** The port of the word's active task, the ports of its standbys, and the count in the local store. */
    private static String query(KafkaStreams streams, String word) {
        KeyQueryMetadata route = streams.queryMetadataForKey(WordCount.STORE, word, Serdes.String().serializer());
        if (route == null || route.equals(KeyQueryMetadata.NOT_AVAILABLE)) return "no route";
        var store = StoreQueryParameters.fromNameAndType(WordCount.STORE, QueryableStoreTypes.<String, Long>keyValueStore());
        try {
            Long count = streams.store(store.withPartition(route.partition()).enableStaleStores()).get(word);
            return route.activeHost().port() + " " + route.standbyHosts().stream().map(HostInfo::port).toList() + " " + count;
        } catch (InvalidStateStoreException moving) {
            return moving.toString();
        }
    }
}
