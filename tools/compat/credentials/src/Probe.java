import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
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
            case "property" -> System.setProperty(words[1], words[2]);
            default -> Znodes.run(words);
        };
    }

    private static Object topics(String file) throws Exception {
        Properties properties = Utils.loadProps(file);
        properties.put("default.api.timeout.ms", "30000");
        try (Admin admin = Admin.create(properties)) {
            return admin.listTopics().names().get();
        }
    }
}
