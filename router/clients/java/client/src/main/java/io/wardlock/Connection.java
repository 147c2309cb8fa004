package io.wardlock;

import java.io.DataInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.util.List;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.TransferQueue;
import java.util.concurrent.atomic.AtomicLong;

/**
 * One WebSocket (RFC 6455) to a gateway, with a thread that reads and one that writes. Both also take turns at the
 * {@link Loop}, so a lone call passes no third thread on its way out or back.
 *
 * <p>The JDK's WebSocket does not do: it connects on the common pool, which the application can fill, and it tries only
 * one address of a host.
 */
final class Connection {
    /** Receives the events of connections, on the loop. */
    interface Listener {
        void onMessage(Connection from, List<Answer> answers);

        void onBroken(Connection broken, String reason);

        /** The connection is no longer congested. */
        void onWritable();
    }

    static final SecureRandom RANDOM = new SecureRandom();

    /** The close code of a gateway that shuts down, or that has drained the socket. */
    private static final int GOING_AWAY = 1001;
    private static final int MAX_BACKLOG_BYTES = 128 << 10;
    private static final Frame NORMAL_CLOSURE =
            new Frame(Frame.CLOSE, ByteBuffer.allocate(2).putShort((short) 1000).array());

    final URI address;
    final InetSocketAddress target;
    private final DataInputStream in;
    private final FrameWriter out;
    private final Runnable disconnect;
    /** The work of the writing thread. */
    private final TransferQueue<Runnable> jobs = new LinkedTransferQueue<>();
    private final AtomicLong backlog = new AtomicLong();
    private volatile boolean goingAway;
    // These belong to the writing thread.
    private Runnable onWritable;
    private boolean isWritable = true;

    /** Takes over the streams of an upgraded socket, which {@code disconnect} closes without blocking. */
    Connection(URI address, InetSocketAddress target, DataInputStream in, OutputStream out, Runnable disconnect) {
        this.address = address;
        this.target = target;
        this.in = in;
        this.out = new FrameWriter(out);
        this.disconnect = disconnect;
    }

    void start(Loop loop, Listener listener) {
        onWritable = () -> loop.takeTurn(listener::onWritable);
        loop.workers().execute(this::writeAll);
        loop.workers().execute(() -> {
            var reason = readAll(loop, listener);
            loop.executeFirst(() -> listener.onBroken(this, reason));
        });
    }

    /** Lets its writer run the loop's tasks, which make its messages. */
    void runTasksOf(Loop loop) {
        loop.prefer(jobs);
    }

    void write(Frame frame) {
        backlog.addAndGet(frame.length());
        jobs.add(() -> send(frame));
    }

    /** Returns whether further messages would only keep a keep-alive waiting. */
    boolean isCongested() {
        return backlog.get() > MAX_BACKLOG_BYTES;
    }

    /** Returns whether the gateway has closed it on purpose. */
    boolean isGoingAway() {
        return goingAway;
    }

    void close() {
        if (backlog.get() > 0) {
            abort();
        } else {
            write(NORMAL_CLOSURE);
        }
    }

    void abort() {
        disconnect.run();
        jobs.clear();
        write(NORMAL_CLOSURE);
    }

    private void writeAll() {
        try {
            while (isWritable) {
                jobs.take().run();
            }
        } catch (InterruptedException e) {
            // The reader reports the end.
        } finally {
            disconnect.run();
        }
    }

    private void send(Frame frame) {
        try {
            out.write(frame);
            isWritable = frame.opcode() != Frame.CLOSE;
        } catch (IOException e) {
            // The reader reports the end.
            isWritable = false;
        }
        if (backlog.getAndAdd(-frame.length()) > MAX_BACKLOG_BYTES) {
            onWritable.run();
        }
    }

    /** Hands messages to the loop, and returns the reason for the end of the connection. */
    private String readAll(Loop loop, Listener listener) {
        var frames = new FrameReader(in);
        try {
            while (true) {
                var received = frames.read();
                int opcode = received.opcode();
                var payload = received.payload();
                if (opcode == Frame.TEXT || opcode == Frame.BINARY) {
                    var answers = new AnswerReader(payload, opcode == Frame.BINARY).readAll();
                    loop.takeTurn(() -> listener.onMessage(this, answers));
                } else if (opcode == Frame.PING) {
                    var echo = new byte[payload.limit()];
                    payload.get(echo);
                    write(new Frame(Frame.PONG, echo));
                } else if (opcode == Frame.CLOSE) {
                    return readClose(payload);
                } else if (opcode != Frame.PONG) {
                    return "it has sent a frame of type " + opcode;
                }
            }
        } catch (EOFException e) {
            return "it was closed";
        } catch (IOException | RuntimeException | Error e) {
            return e.toString();
        }
    }

    private String readClose(ByteBuffer payload) {
        if (payload.limit() < 2) {
            return "it was closed";
        }
        int code = payload.getShort();
        goingAway = code == GOING_AWAY;
        return ("close code " + code + " " + StandardCharsets.UTF_8.decode(payload)).strip();
    }

    @Override
    public String toString() {
        return address.toString();
    }
}
