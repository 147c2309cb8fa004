package io.wardlock;

import com.google.gson.JsonObject;
import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.FilterOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetSocketAddress;
import java.net.ProtocolException;
import java.net.Proxy;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.regex.Pattern;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;

/** One attempt to open a {@link Connection} by one route: TCP, TLS and the upgrade. Any thread may abort it. */
final class Handshake {
    /** From RFC 6455, section 1.3. */
    private static final String KEY_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
    private static final int MAX_RESPONSE_BYTES = 64 << 10;

    private final URI address;
    private final InetSocketAddress target;
    private final Proxies.Tunnel tunnel;
    private final Socket tcp;

    Handshake(URI address, Proxies.Choice proxy, InetSocketAddress target) {
        this.address = address;
        this.target = target;
        this.tunnel = proxy.tunnel();
        this.tcp = new QuietSocket(proxy.jvm());
    }

    /** Connects, and waits up to {@code timeout} for each response. The context and the token may be null. */
    Connection run(SSLContext tls, String bearer, Duration timeout) throws IOException, GeneralSecurityException {
        tcp.setSoTimeout((int) timeout.toMillis());
        if (tunnel == null) {
            tcp.connect(target, (int) timeout.toMillis());
        } else {
            openTunnel(timeout);
        }
        tcp.setTcpNoDelay(true);
        var socket = tls == null ? tcp : secure(tls);
        var nonce = new byte[16];
        Connection.RANDOM.nextBytes(nonce);
        var key = Base64.getEncoder().encodeToString(nonce);
        socket.getOutputStream().write(String.join("\r\n",
                "GET " + URI.create(address.toASCIIString()).getRawPath() + "/api/v1/socket HTTP/1.1",
                "Host: " + address.getRawAuthority(),
                "User-Agent: wardlock-java",
                "Wardlock-Features: move",
                "Connection: Upgrade",
                "Upgrade: websocket",
                "Sec-WebSocket-Version: 13",
                "Sec-WebSocket-Key: " + key,
                bearer == null ? "" : "Authorization: Bearer " + bearer + "\r\n",
                "").getBytes(StandardCharsets.US_ASCII));

        var in = new DataInputStream(new BufferedInputStream(socket.getInputStream(), 32 << 10));
        var head = readThrough(in, "\r\n\r\n");
        int status = status(head);
        var digest = MessageDigest.getInstance("SHA-1").digest((key + KEY_SUFFIX).getBytes(StandardCharsets.US_ASCII));
        if (status != 101 || !Base64.getEncoder().encodeToString(digest).equals(header(head, "Sec-WebSocket-Accept"))) {
            throw explain(status, head, in);
        }
        tcp.setSoTimeout(0);
        return new Connection(address, target, in, socket.getOutputStream(), this::abort);
    }

    /** Closes the socket below TLS, because closing TLS writes, and so can block. */
    void abort() {
        try {
            tcp.close();
        } catch (IOException e) {
            // The socket is closed all the same.
        }
    }

    /** The JDK's own tunnel takes a password only from the JVM's authenticator, and by default does not send it. */
    private void openTunnel(Duration timeout) throws IOException {
        var failure = "cannot connect to " + address + " through the proxy " + tunnel.host() + ":" + tunnel.port();
        var authority = target.getHostString() + ":" + target.getPort();
        int status;
        try {
            tcp.connect(new InetSocketAddress(tunnel.host(), tunnel.port()), (int) timeout.toMillis());
            tcp.getOutputStream().write(String.join("\r\n",
                    "CONNECT " + authority + " HTTP/1.1",
                    "Host: " + authority,
                    tunnel.authorization() == null ? "" : "Proxy-Authorization: " + tunnel.authorization() + "\r\n",
                    "").getBytes(StandardCharsets.US_ASCII));
            status = status(readThrough(new DataInputStream(tcp.getInputStream()), "\r\n\r\n"));
        } catch (IOException e) {
            throw WardlockException.of("unavailable", failure + ": " + e, e);
        }
        if (status / 100 != 2) {
            throw WardlockException.of("unavailable", failure + ": it responds with status " + status, null);
        }
    }

    private Socket secure(SSLContext tls) throws IOException {
        var host = address.toURL().getHost().replaceAll("[\\[\\]]|\\.$", "");
        var socket = (SSLSocket) tls.getSocketFactory().createSocket(tcp, host, target.getPort(), true);
        var parameters = socket.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        if (host.matches("\\p{Alpha}([\\p{Alnum}-]*\\p{Alnum})?")) {
            // The JDK sends only a name that has a dot by itself.
            parameters.setServerNames(List.of(new SNIHostName(host)));
        }
        socket.setSSLParameters(parameters);
        socket.startHandshake();
        return socket;
    }

    private WardlockException explain(int status, String head, DataInputStream in) {
        if (status == 401 || status == 403) {
            try {
                int length = header(head, "Transfer-Encoding").equals("chunked")
                        ? Integer.parseInt(readThrough(in, "\r\n").strip(), 16)
                        : Integer.parseInt(header(head, "Content-Length"));
                var body = new String(in.readNBytes(Math.min(length, MAX_RESPONSE_BYTES)), StandardCharsets.UTF_8);
                if (Json.parse(body) instanceof JsonObject problem && problem.has("code")) {
                    return WardlockException.of(problem);
                }
            } catch (IllegalArgumentException | IOException e) {
                // The response is from a proxy, so there is only its status.
            }
            var code = status == 401 ? "unauthenticated" : "access-denied";
            return WardlockException.of(code, address + " refuses the connection with status " + status, null);
        }
        if (status == 429 || status >= 500) {
            return WardlockException.of("unavailable", address + " responds with status " + status, null);
        }
        return WardlockException.of("no-socket", address + " responds to a WebSocket upgrade with status " + status
                + ": either it is not a Wardlock gateway, or a proxy does not pass WebSockets", null);
    }

    private static int status(String head) throws ProtocolException {
        if (!head.matches("(?s)HTTP/1\\.[01] \\d{3}.*")) {
            throw new ProtocolException("the response is not HTTP");
        }
        return Integer.parseInt(head.substring(9, 12));
    }

    private static String header(String head, String name) {
        var matcher = Pattern.compile("(?im)^" + name + ":(.*)").matcher(head);
        return matcher.find() ? matcher.group(1).strip() : "";
    }

    private static String readThrough(DataInputStream in, String end) throws IOException {
        var text = new StringBuilder();
        while (text.indexOf(end, text.length() - end.length()) < 0) {
            if (text.append((char) in.readUnsignedByte()).length() > MAX_RESPONSE_BYTES) {
                throw new ProtocolException("the head of the response is too long");
            }
        }
        return text.toString();
    }

    /** A socket on which only reads fail. A failed write would hide the peer's reason, such as a TLS alert. */
    private static final class QuietSocket extends Socket {
        QuietSocket(Proxy proxy) {
            super(proxy);
        }

        @Override
        public OutputStream getOutputStream() throws IOException {
            return new FilterOutputStream(super.getOutputStream()) {
                private boolean failed;

                @Override
                public void write(byte[] bytes, int offset, int length) {
                    try {
                        if (!failed) {
                            out.write(bytes, offset, length);
                        }
                    } catch (IOException e) {
                        failed = true;
                    }
                }
            };
        }
    }
}
