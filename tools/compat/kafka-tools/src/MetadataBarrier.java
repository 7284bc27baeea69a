import java.io.IOException;
import java.util.Collection;
import java.util.LongSummaryStatistics;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeFeaturesOptions;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.utils.Utils;

/** Lets a command see the previous one's changes, whichever broker it asks. Connects by the variables BOOTSTRAP and CLIENT_PROPERTIES. */
final class MetadataBarrier {
    /** Longer than the brokers' session, after which a stalled one is fenced. */
    private static final int TIMEOUT_MS = 10_000;

    private final Admin admin;

    MetadataBarrier() throws IOException {
        String file = System.getenv().getOrDefault("CLIENT_PROPERTIES", "");
        Properties properties = file.isEmpty() ? new Properties() : Utils.loadProps(file);
        properties.put("bootstrap.servers", System.getenv("BOOTSTRAP"));
        admin = Admin.create(properties);
    }

    /** Waits until all brokers have the metadata that any of them has now. Gives up on a broker that is down. */
    void await() throws InterruptedException {
        long deadline = System.nanoTime() + TIMEOUT_MS * 1_000_000L;
        try {
            Collection<Node> brokers = admin.describeCluster().nodes().get();
            LongSummaryStatistics offsets = metadataOffsets(brokers);
            for (long wanted = offsets.getMax(); offsets.getMin() < wanted && System.nanoTime() < deadline; ) {
                offsets = metadataOffsets(brokers);
            }
        } catch (ExecutionException unreachable) {
            // Some cases kill a broker.
        }
    }

    private LongSummaryStatistics metadataOffsets(Collection<Node> brokers) throws InterruptedException, ExecutionException {
        LongSummaryStatistics offsets = new LongSummaryStatistics();
        for (Node broker : brokers) {
            DescribeFeaturesOptions options = new DescribeFeaturesOptions().nodeId(broker.id()).timeoutMs(TIMEOUT_MS);
            admin.describeFeatures(options).featureMetadata().get().finalizedFeaturesEpoch().ifPresent(offsets::accept);
        }
        return offsets;
    }
}
