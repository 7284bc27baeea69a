import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.stream.LongStream;
import org.apache.jute.BinaryOutputArchive;
import org.apache.jute.Record;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.proto.ConnectRequest;
import org.apache.zookeeper.proto.RequestHeader;
import org.apache.zookeeper.proto.SetDataRequest;

/** Many sessions that set their nodes, in one thread. ZooKeeper's client has two threads for each, and with 50 its core is full before the server's. */
final class OneThread {
    private static final int XID_AT = 4;
    private static final int ERROR_AT = 16;

    private final SocketChannel socket;
    private final ByteBuffer request;
    private final ByteBuffer answer = ByteBuffer.allocateDirect(256);
    private long begun;

    private OneThread(String server, String path) throws IOException {
        int colon = server.lastIndexOf(':');
        socket = SocketChannel.open(new InetSocketAddress(server.substring(0, colon), Integer.parseInt(server.substring(colon + 1))));
        socket.setOption(StandardSocketOptions.TCP_NODELAY, true);
        socket.write(frame(new ConnectRequest(0, 0, Znodes.SESSION_MS, 0, new byte[16], false)));
        while (!receive()) {
            // The socket blocks.
        }
        request = frame(new RequestHeader(0, ZooDefs.OpCode.setData), new SetDataRequest(path, Znodes.DATA, -1));
    }

    private static ByteBuffer frame(Record... parts) throws IOException {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        for (Record part : parts) {
            part.serialize(BinaryOutputArchive.getArchive(bytes), "");
        }
        return ByteBuffer.allocateDirect(Integer.BYTES + bytes.size()).putInt(bytes.size()).put(bytes.toByteArray()).flip();
    }

    /** Whether the answer is whole now. */
    private boolean receive() throws IOException {
        if (socket.read(answer) < 0) {
            throw new EOFException("connection closed by the server");
        }
        return answer.position() == Integer.BYTES + answer.getInt(0);
    }

    private void send() throws IOException {
        answer.clear();
        request.putInt(XID_AT, request.getInt(XID_AT) + 1).rewind();
        begun = System.nanoTime();
        while (request.hasRemaining()) {
            socket.write(request);
        }
    }

    /** How long each request behind the warm-up took, in ns. The nodes are there. */
    static LongStream set(String server, int sessions, int warmup, int seconds) throws IOException {
        Selector selector = Selector.open();
        for (int number = 0; number < sessions; number++) {
            OneThread session = new OneThread(server, "/bench/" + number);
            session.socket.configureBlocking(false).register(selector, SelectionKey.OP_READ, session);
            session.send();
        }
        long from = System.nanoTime() + warmup * 1_000_000_000L;
        LongStream.Builder took = LongStream.builder();
        while (System.nanoTime() < from + seconds * 1_000_000_000L) {
            selector.select(100);
            for (SelectionKey key : selector.selectedKeys()) {
                OneThread session = (OneThread) key.attachment();
                if (!session.receive()) {
                    continue;
                }
                if (session.answer.getInt(ERROR_AT) != 0) {
                    throw new IOException("request failed with error " + session.answer.getInt(ERROR_AT));
                }
                if (session.begun >= from) {
                    took.add(System.nanoTime() - session.begun);
                }
                session.send();
            }
            selector.selectedKeys().clear();
        }
        return took.build();
    }
}
