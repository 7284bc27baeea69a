import java.util.Collections;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import javax.security.auth.login.Configuration;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;

/** The commands of {@link Probe} for ZooKeeper's client, which has one session at a time. */
final class Znodes {
    private static ZooKeeper client;
    private static BlockingQueue<String> events;

    static Object run(String[] words) throws Exception {
        return switch (words[0]) {
            case "connect" -> connect(words[1], words[2]);
            case "identities" -> client.whoAmI().stream().map(one -> one.getAuthScheme() + ":" + one.getUser()).sorted().toList();
            case "create" -> {
                var acl = Collections.singletonList(new ACL(ZooDefs.Perms.ALL, new Id(words[2], words[3])));
                yield client.create(words[1], new byte[Integer.parseInt(words[4])], acl, CreateMode.PERSISTENT);
            }
            case "get" -> client.getData(words[1], true, null).length;
            case "set" -> client.setData(words[1], new byte[1], -1).getVersion();
            case "await" -> await(words[1]);
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    private static String connect(String address, String file) throws Exception {
        if (client != null) {
            client.close();
        }
        Configuration.getConfiguration().refresh();
        BlockingQueue<String> queue = new LinkedBlockingQueue<>();
        events = queue;
        client = new ZooKeeper(address, 30_000, event -> queue.add(event.getState() + " " + event.getType()), new ZKClientConfig(file));
        return address;
    }

    private static String await(String wanted) throws InterruptedException {
        for (String event; (event = events.poll(30, TimeUnit.SECONDS)) != null; ) {
            if (event.contains(wanted)) {
                return event;
            }
        }
        throw new IllegalStateException("no event " + wanted);
    }
}
