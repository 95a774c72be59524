package dev.lockstep.block.http;

import java.io.IOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.URL;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.Date;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.locks.LockSupport;
import org.apache.hc.core5.http.ClassicHttpResponse;
import org.apache.hc.core5.http.ContentLengthStrategy;
import org.apache.hc.core5.http.HttpException;
import org.apache.hc.core5.http.HttpMessage;
import org.apache.hc.core5.http.config.Http1Config;
import org.apache.hc.core5.http.impl.DefaultConnectionReuseStrategy;
import org.apache.hc.core5.http.impl.io.DefaultBHttpClientConnection;
import org.apache.hc.core5.http.impl.io.DefaultHttpResponseParserFactory;
import org.apache.hc.core5.http.impl.io.HttpRequestExecutor;
import org.apache.hc.core5.http.message.BasicClassicHttpRequest;
import org.apache.hc.core5.http.protocol.HttpCoreContext;
import org.apache.hc.core5.io.Closer;
import org.jspecify.annotations.Nullable;

/// The connections to one scheme, host and port. Thread-safe.
///
/// The JDK's clients try only a host's first address, and reject some names, so HttpCore runs on our own sockets.
final class WebServer {
    private static final Http1Config LIMITS = Http1Config.custom()
            .setMaxLineLength(32 << 10)
            .setMaxHeaderCount(128)
            .build();
    private static final Duration IDLE_TIMEOUT = Duration.ofSeconds(5);

    private final HttpEndpoint endpoint;

    /// The finished replies whose connections are idle, the latest first.
    private final Deque<Reply> idle = new ConcurrentLinkedDeque<>();

    private volatile @Nullable InetAddress lastConnected;
    private volatile long pauseEndNanos = System.nanoTime();

    /// @param isProxy whether the peer is a proxy that needs the whole URL in each request
    private record Connection(Socket socket, DefaultBHttpClientConnection http, boolean isProxy) {}

    /// The server has asked for a pause with `Retry-After`.
    static final class BusyException extends IOException {
        private static final long serialVersionUID = 1;

        BusyException() {
            super("the server returns Retry-After, so it is overloaded or under maintenance");
        }
    }

    WebServer(HttpEndpoint endpoint) {
        this.endpoint = endpoint;
    }

    /// Sends a GET request, unless the server's `Retry-After` has not passed.
    Reply get(URI url, Map<String, String> headers) throws IOException {
        if (System.nanoTime() - pauseEndNanos < 0) {
            throw new BusyException();
        }
        Reply used = idle.pollFirst();
        try {
            return exchange(used != null ? used.connection : connect(url), url, headers);
        } catch (IOException e) {
            if (used == null || e instanceof SocketTimeoutException || e instanceof BusyException) {
                throw e;
            }
            // A server may close an idle connection at any time.
            return exchange(connect(url), url, headers);
        }
    }

    private Reply exchange(Connection connection, URI url, Map<String, String> headers) throws IOException {
        String host = url.getRawAuthority().replaceFirst(".*@", "");
        String prefix = connection.isProxy() ? "http://" + host : "";
        String path = (url.getRawPath().isEmpty() ? "/" : "") + url.toURL().getFile();
        var request = new BasicClassicHttpRequest("GET", null, null, prefix + path);
        request.addHeader("Host", host);
        headers.forEach(request::addHeader);
        try {
            var message = new HttpRequestExecutor().execute(request, connection.http(), HttpCoreContext.create());
            Reply reply = new Reply(url, message, connection);
            long pauseSeconds = reply.isTransient() ? reply.retryAfterSeconds() : 0;
            if (pauseSeconds > 0) {
                pauseEndNanos = System.nanoTime() + Math.min(pauseSeconds, endpoint.retrySeconds) * 1_000_000_000;
                throw new BusyException();
            }
            return reply;
        } catch (IOException | HttpException e) {
            connection.socket().close();
            throw e instanceof IOException known ? known : new IOException("the response is not valid HTTP", e);
        }
    }

    private Connection connect(URI target) throws IOException {
        URL url = target.toURL();
        boolean isSecure = url.getProtocol().equals("https");
        String host = url.getHost().replaceAll("[\\[\\]]|(?<=%)25", "");
        var peer = InetSocketAddress.createUnresolved(host, url.getPort() < 0 ? url.getDefaultPort() : url.getPort());
        Proxy proxy = ProxySelector.getDefault().select(target).getFirst();
        boolean isProxy = proxy.type() == Proxy.Type.HTTP && !isSecure;
        boolean isTunnel = proxy.type() != Proxy.Type.DIRECT && !isProxy;
        Socket socket = isTunnel ? new Socket(proxy) : dial(isProxy ? (InetSocketAddress) proxy.address() : peer);
        try {
            socket.setSoTimeout(endpoint.timeoutSeconds * 1000);
            if (isTunnel) {
                socket.connect(peer, endpoint.timeoutSeconds * 1000);
            }
            socket.setTcpNoDelay(true);
            // The connection applies its limits only to chunks, so the parser needs them too.
            var parsers = new DefaultHttpResponseParserFactory(LIMITS);
            var http = new DefaultBHttpClientConnection(LIMITS, null, null, WebServer::bodyLength, null, null, parsers);
            http.bind(isSecure ? endpoint.trust.secure(socket, host, peer.getPort()) : socket);
            return new Connection(socket, http, isProxy);
        } catch (IOException e) {
            socket.close();
            throw e;
        }
    }

    /// HttpCore's own rule rejects a repeated `Content-Length`, which some proxies send, also as one list.
    private static long bodyLength(HttpMessage message) {
        if (header(message, "Transfer-Encoding").equalsIgnoreCase("chunked")) {
            return ContentLengthStrategy.CHUNKED;
        }
        String length = header(message, "Content-Length").replaceFirst(",.*", "");
        return length.matches("\\d{1,18}") ? Long.parseLong(length) : ContentLengthStrategy.UNDEFINED;
    }

    private static String header(HttpMessage message, String name) {
        return message.containsHeader(name) ? message.getLastHeader(name).getValue() : "";
    }

    /// Tries each address of a host for a share of the time-out, beginning with the last one that has worked.
    private Socket dial(InetSocketAddress peer) throws IOException {
        // RFC 6761 reserves the names below localhost for loopback, but many resolvers do not know them.
        InetAddress[] addresses =
                InetAddress.getAllByName(peer.getHostString().replaceFirst("(?i).*\\.localhost\\.?$", "localhost"));
        InetAddress preferred = lastConnected;
        Arrays.sort(addresses, Comparator.comparing(address -> !address.equals(preferred)));
        List<String> reasons = new ArrayList<>();
        for (InetAddress address : addresses) {
            Socket socket = new Socket(Proxy.NO_PROXY);
            try {
                int millis = Math.max(1000, endpoint.timeoutSeconds * 1000 / addresses.length);
                socket.connect(new InetSocketAddress(address, peer.getPort()), millis);
                lastConnected = address;
                return socket;
            } catch (IOException e) {
                socket.close();
                reasons.add(address.getHostAddress() + ": " + e.getMessage());
            }
        }
        throw new ConnectException(String.join("; ", reasons));
    }

    /// A response whose body has not been read. Closing it closes the connection, unless [#finish] has kept that.
    final class Reply implements AutoCloseable {
        final URI url;
        final ClassicHttpResponse message;
        private final Connection connection;
        private boolean isKept;

        private Reply(URI url, ClassicHttpResponse message, Connection connection) {
            this.url = url;
            this.message = message;
            this.connection = connection;
        }

        /// Returns a header's last value, or an empty text.
        String header(String name) {
            return WebServer.header(message, name);
        }

        /// Returns a header's date in seconds since 1970, or 0.
        @SuppressWarnings({"deprecation", "JavaUtilDate"}) // No other parser of the JDK accepts all of HTTP's forms.
        long seconds(String name) {
            try {
                return Date.parse(header(name).replace("GMT", "") + " GMT") / 1000;
            } catch (IllegalArgumentException _) {
                return 0;
            }
        }

        boolean isTransient() {
            return message.getCode() >= 500 || message.getCode() == 408 || message.getCode() == 429;
        }

        private long retryAfterSeconds() {
            long now = seconds("Date") != 0 ? seconds("Date") : Instant.now().getEpochSecond();
            String value = header("Retry-After");
            return value.matches("\\d{1,18}") ? Long.parseLong(value) : seconds("Retry-After") - now;
        }

        /// Keeps the connection for a later request if the body has ended.
        void finish() throws IOException {
            isKept = DefaultConnectionReuseStrategy.INSTANCE.keepAlive(null, message, HttpCoreContext.create())
                    && message.getEntity().getContent().read() < 0;
        }

        @Override
        public void close() throws IOException {
            if (isKept) {
                idle.addFirst(this);
                Thread.ofVirtual().name("http-idle").start(this::expire);
            } else {
                connection.socket().close();
            }
        }

        private void expire() {
            LockSupport.parkNanos(IDLE_TIMEOUT.toNanos());
            if (idle.remove(this)) {
                Closer.closeQuietly(connection.socket());
            }
        }
    }
}
