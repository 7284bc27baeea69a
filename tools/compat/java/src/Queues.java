import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** Runs the tests of share groups. They need the broker settings of queues/run. ONLY selects tests by name. */
public final class Queues extends Suite {
    private static final int PARALLEL = 5;

    private final ExecutorService pool = Executors.newFixedThreadPool(PARALLEL);

    interface QueueTest { void run(ShareQueue queue) throws Exception; }

    private Queues() {}

    public static void main(String[] args) throws Exception {
        Queues suite = new Queues();
        ShareDelivery.addTo(suite);
        ShareLogs.addTo(suite);
        SharePolicies.addTo(suite);
        ShareAdministration.addTo(suite);
        suite.pool.shutdown();
        suite.pool.awaitTermination(1, TimeUnit.DAYS);
        System.out.println(suite.passed() + " passed, " + suite.failed() + " failed");
        System.exit(suite.failed() == 0 ? 0 : 1);
    }

    void add(String name, QueueTest body) {
        add(name, Map.of(), body);
    }

    void add(String name, Map<String, String> groupConfigs, QueueTest body) {
        if (!name.contains(System.getenv().getOrDefault("ONLY", ""))) return;
        pool.execute(() -> test(name, () -> {
            try (ShareQueue queue = new ShareQueue(this, groupConfigs)) {
                body.run(queue);
            }
        }));
    }

    /** Allows for the broker's clock, which has whole milliseconds. */
    static void checkElapsed(long sinceNanos, long atLeastMs) {
        long elapsedMs = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - sinceNanos);
        check(elapsedMs + 2 >= atLeastMs, "at least " + atLeastMs + " ms have passed, not " + elapsedMs);
    }
}
