import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.utils.Utils;

/** Runs the Java clients in one JVM. Each input line is a tab-separated command, and each output line is "ok RESULT" or "error CAUSES". */
public final class Probe {
    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split("\t");
            try {
                System.out.println("ok " + run(words));
            } catch (Exception error) {
                var causes = new StringBuilder("error");
                for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                    causes.append(' ').append(cause);
                }
                System.out.println(causes.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    private static Object run(String[] words) throws Exception {
        return switch (words[0]) {
            case "topics" -> topics(words[1]);
            case "raw-gssapi" -> RawGssapi.topics(Integer.parseInt(words[1]), words[2], words[3]);
            case "acl" -> addReadAcl(words[1], words[2], words[3], words[4], words[5]);
            case "property" -> System.setProperty(words[1], words[2]);
            default -> Znodes.run(words);
        };
    }

    private static Object addReadAcl(String file, String permission, String topic, String principal, String host) throws Exception {
        var pattern = new ResourcePattern(ResourceType.TOPIC, topic, PatternType.LITERAL);
        var entry = new AccessControlEntry(principal, host, AclOperation.READ, AclPermissionType.valueOf(permission));
        try (Admin admin = Admin.create(Utils.loadProps(file))) {
            return admin.createAcls(List.of(new AclBinding(pattern, entry))).all().get();
        }
    }

    private static Object topics(String file) throws Exception {
        Properties properties = Utils.loadProps(file);
        properties.put("default.api.timeout.ms", "30000");
        try (Admin admin = Admin.create(properties)) {
            return admin.listTopics().names().get();
        }
    }
}
