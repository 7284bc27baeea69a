import com.sun.security.auth.module.Krb5LoginModule;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import javax.security.auth.Subject;
import javax.security.sasl.Sasl;
import javax.security.sasl.SaslClient;
import org.apache.kafka.common.internals.SecurityManagerCompatibility;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.MetadataRequest;
import org.apache.kafka.common.requests.MetadataResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.SaslHandshakeRequest;
import org.apache.kafka.common.utils.Utils;

/** The command of {@link Probe} that logs in as kafka-python does: SaslHandshake v0, then raw GSSAPI tokens with mutual authentication. */
final class RawGssapi {
    static Object topics(int port, String principal, String keytab) throws Exception {
        var subject = new Subject();
        var module = new Krb5LoginModule();
        module.initialize(subject, null, new HashMap<>(), Map.of("useKeyTab", "true", "keyTab", keytab, "principal", principal, "doNotPrompt", "true"));
        module.login();
        module.commit();
        try (var socket = new Socket("localhost", port)) {
            socket.setSoTimeout(30_000);
            call(socket, new SaslHandshakeRequest(new SaslHandshakeRequestData().setMechanism("GSSAPI"), (short) 0));
            SecurityManagerCompatibility.get().callAs(subject, () -> authenticate(socket));
            var metadata = (MetadataResponse) call(socket, MetadataRequest.Builder.allTopics().build((short) 4));
            return metadata.buildCluster().topics();
        }
    }

    private static Void authenticate(Socket socket) throws IOException {
        SaslClient client = Sasl.createSaslClient(new String[] {"GSSAPI"}, null, "kafka", "localhost", Map.of(Sasl.SERVER_AUTH, "true"), null);
        send(socket, client.evaluateChallenge(new byte[0]));
        while (!client.isComplete()) {
            // The answer to the server's first token is an empty frame.
            byte[] token = client.evaluateChallenge(receive(socket));
            send(socket, token == null ? new byte[0] : token);
        }
        return null;
    }

    private static AbstractResponse call(Socket socket, AbstractRequest request) throws IOException {
        var header = new RequestHeader(request.apiKey(), request.version(), "probe", 1);
        send(socket, Utils.toArray(request.serializeWithHeader(header)));
        return AbstractResponse.parseResponse(ByteBuffer.wrap(receive(socket)), header);
    }

    private static void send(Socket socket, byte[] frame) throws IOException {
        var output = new DataOutputStream(socket.getOutputStream());
        output.writeInt(frame.length);
        output.write(frame);
    }

    private static byte[] receive(Socket socket) throws IOException {
        var input = new DataInputStream(socket.getInputStream());
        byte[] frame = new byte[input.readInt()];
        input.readFully(frame);
        return frame;
    }
}
