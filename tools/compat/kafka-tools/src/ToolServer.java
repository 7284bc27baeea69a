import java.io.IOException;
import java.io.PrintStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Kafka's tools one after the other in one JVM, which saves seconds of CPU time per command. usage: ToolServer FOLDER
 *
 * <p>It writes its port to FOLDER/tool.port. For each connection it runs the command in FOLDER/tool.command, a class and its arguments on a line
 * each, writes the output to FOLDER/tool.out and FOLDER/tool.err, and responds with the exit status.
 */
public final class ToolServer {
    private ToolServer() {}

    public static void main(String[] arguments) throws IOException, InterruptedException {
        Path folder = Path.of(arguments[0]);
        MetadataBarrier barrier = new MetadataBarrier();
        try (ServerSocket listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            Files.writeString(folder.resolve("tool.port"), Integer.toString(listener.getLocalPort()));
            while (true) {
                try (Socket caller = listener.accept()) {
                    barrier.await();
                    caller.getOutputStream().write((run(folder) + "\n").getBytes(StandardCharsets.UTF_8));
                }
            }
        }
    }

    private static int run(Path folder) throws IOException {
        List<String> command = Files.readAllLines(folder.resolve("tool.command"));
        String[] arguments = command.stream().skip(1).toArray(String[]::new);
        System.setOut(new PrintStream(folder.resolve("tool.out").toFile(), StandardCharsets.UTF_8));
        System.setErr(new PrintStream(folder.resolve("tool.err").toFile(), StandardCharsets.UTF_8));
        // Only the first exit counts: a tool may catch the error that unwinds it, print it and exit again.
        CompletableFuture<Integer> status = new CompletableFuture<>();
        Exit.setExitProcedure((code, message) -> {
            status.complete(code);
            closeOutput();
            throw new Error("the tool has exited");
        });
        try {
            Class.forName(command.get(0)).getMethod("main", String[].class).invoke(null, (Object) arguments);
        } catch (ReflectiveOperationException failure) {
            failure.printStackTrace();
            status.complete(1);
        }
        closeOutput();
        return status.getNow(0);
    }

    private static void closeOutput() {
        System.out.close();
        System.err.close();
    }
}
