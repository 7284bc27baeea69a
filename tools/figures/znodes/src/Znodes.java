import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.LongStream;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;

/**
 * Load by ZooKeeper's own client, without a thread that waits for an answer: what is answered makes room for the next request.
 *
 * <p>usage: Znodes HOST:PORT set|get|create SESSIONS UNANSWERED WARMUP_SECONDS SECONDS, or Znodes HOST:PORT fill NODES, or, behind a `set` of as many
 * sessions, Znodes HOST:PORT set-again SESSIONS WARMUP_SECONDS SECONDS; prints JSON
 */
public final class Znodes {
    static final int SESSION_MS = 30_000;
    private static final int PARENTS = 1_000;
    private static final List<ACL> EVERYBODY = Collections.singletonList(new ACL(31, new Id("world", "anyone")));
    static final byte[] DATA = new byte[100];
    private static final AtomicLong NAMES = new AtomicLong(System.currentTimeMillis() << 20);

    private interface Answered {
        void answered(int code);
    }

    private interface Request {
        void send(ZooKeeper client, String own, Answered then);
    }

    private static ZooKeeper connect(String server) throws Exception {
        CountDownLatch connected = new CountDownLatch(1);
        ZooKeeper client = new ZooKeeper(server, SESSION_MS, event -> connected.countDown());
        connected.await();
        return client;
    }

    private static void ensure(ZooKeeper client, String path) throws Exception {
        try {
            client.create(path, DATA, EVERYBODY, CreateMode.PERSISTENT);
        } catch (KeeperException.NodeExistsException there) {
            // From a run before.
        }
    }

    /** One request after the other in one place of a session's pipeline, and how long each took. */
    private static final class Place {
        private final ZooKeeper client;
        private final String own;
        private final Request request;
        private final long from;
        private final long until;
        private final CountDownLatch done;
        private long[] took = new long[1 << 12];
        private int count;

        private Place(ZooKeeper client, String own, Request request, long from, long until, CountDownLatch done) {
            this.client = client;
            this.own = own;
            this.request = request;
            this.from = from;
            this.until = until;
            this.done = done;
        }

        private void next() {
            long begun = System.nanoTime();
            if (begun >= until) {
                done.countDown();
                return;
            }
            request.send(client, own, code -> {
                if (code != KeeperException.Code.OK.intValue()) {
                    System.err.println("request failed with " + KeeperException.Code.get(code));
                    System.exit(1);
                }
                long now = System.nanoTime();
                if (begun >= from && now < until) {
                    if (count == took.length) {
                        took = Arrays.copyOf(took, 2 * count);
                    }
                    took[count++] = now - begun;
                }
                next();
            });
        }
    }

    private static void load(String server, Request request, int sessions, int unanswered, int warmup, int seconds) throws Exception {
        List<ZooKeeper> clients = new ArrayList<>();
        for (int session = 0; session < sessions; session++) {
            clients.add(connect(server));
            if (session == 0) {
                ensure(clients.get(0), "/bench");
            }
            ensure(clients.get(session), "/bench/" + session);
        }
        long from = System.nanoTime() + warmup * 1_000_000_000L;
        long until = from + seconds * 1_000_000_000L;
        CountDownLatch done = new CountDownLatch(sessions * unanswered);
        List<Place> places = new ArrayList<>();
        for (int session = 0; session < sessions; session++) {
            for (int place = 0; place < unanswered; place++) {
                places.add(new Place(clients.get(session), "/bench/" + session, request, from, until, done));
            }
        }
        places.forEach(Place::next);
        done.await();
        report(places.stream().flatMapToLong(place -> Arrays.stream(place.took, 0, place.count)), seconds);
    }

    private static void report(LongStream took, int seconds) {
        long[] all = took.sorted().toArray();
        System.out.printf("{\"per_second\": %.1f, \"latency\": {\"p50_ns\": %d, \"p99_ns\": %d, \"p999_ns\": %d}}%n", (double) all.length / seconds,
                quantile(all, 0.5), quantile(all, 0.99), quantile(all, 0.999));
    }

    private static long quantile(long[] sorted, double share) {
        return sorted.length == 0 ? 0 : sorted[(int) (share * (sorted.length - 1))];
    }

    private static void fill(String server, int nodes) throws Exception {
        ZooKeeper client = connect(server);
        ensure(client, "/fill");
        for (int parent = 0; parent < PARENTS; parent++) {
            ensure(client, "/fill/" + parent);
        }
        long begun = System.nanoTime();
        AtomicInteger next = new AtomicInteger();
        CountDownLatch done = new CountDownLatch(nodes);
        Runnable[] send = new Runnable[1];
        send[0] = () -> {
            int number = next.getAndIncrement();
            if (number < nodes) {
                client.create("/fill/" + number % PARENTS + "/node-" + number, DATA, EVERYBODY, CreateMode.PERSISTENT, (code, path, context, name) -> {
                    if (code != KeeperException.Code.OK.intValue()) {
                        System.err.println(path + ": request failed with " + KeeperException.Code.get(code));
                        System.exit(1);
                    }
                    done.countDown();
                    send[0].run();
                }, null);
            }
        };
        for (int place = 0; place < 900; place++) {
            send[0].run();
        }
        done.await();
        System.out.printf("{\"per_second\": %.1f}%n", nodes * 1e9 / (System.nanoTime() - begun));
    }

    public static void main(String[] arguments) throws Exception {
        String server = arguments[0];
        int[] numbers = Arrays.stream(arguments).skip(2).mapToInt(Integer::parseInt).toArray();
        Request request = switch (arguments[1]) {
            case "set" -> (client, own, then) -> client.setData(own, DATA, -1, (code, path, context, stat) -> then.answered(code), null);
            case "get" -> (client, own, then) -> client.getData(own, false, (code, path, context, data, stat) -> then.answered(code), null);
            case "create" -> (client, own, then) -> client.create(own + "/" + NAMES.incrementAndGet(), DATA, EVERYBODY, CreateMode.PERSISTENT,
                    (code, path, context, name) -> then.answered(code), null);
            default -> null;
        };
        if (arguments[1].equals("set-again")) {
            report(OneThread.set(server, numbers[0], numbers[1], numbers[2]), numbers[2]);
        } else if (request == null) {
            fill(server, numbers[0]);
        } else {
            load(server, request, numbers[0], numbers[1], numbers[2], numbers[3]);
        }
        System.exit(0);
    }
}
