package dev.lockstep.backup.s3;

import com.github.davidmoten.aws.lw.client.internal.auth.AwsSignatureVersion4;
import dev.lockstep.block.http.TrustedAuthorities;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.HttpRetryException;
import java.net.HttpURLConnection;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.URL;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLSocketFactory;
import org.jspecify.annotations.Nullable;

/// Signs and sends single requests to a bucket. Thread-safe.
final class S3Transport {
    /// How long a request may go without sending or receiving a byte.
    private static final Duration STALL_TIMEOUT = Duration.ofSeconds(60);

    private static final int CONNECT_TIMEOUT_MILLIS = 10_000;

    /// The longest reply, which bounds the size of a manifest.
    private static final int REPLY_BYTES_MAX = 64 << 20;

    private final S3Settings settings;
    private final String bucketUrl;
    private final @Nullable SSLSocketFactory sockets;

    /// @param key the object, or an empty string for the bucket
    record Request(String method, String key, Map<String, String> query, Map<String, String> headers, Payload payload) {
        boolean isConditionalWrite() {
            return method.startsWith("P") && (headers.containsKey("If-Match") || headers.containsKey("If-None-Match"));
        }
    }

    S3Transport(S3Settings settings, String bucket) throws IOException {
        this.settings = settings;
        bucketUrl = settings.url(bucket);
        sockets = settings.certificates() == null ? null : trusting(settings.certificates());
    }

    S3Settings settings() {
        return settings;
    }

    private static SSLSocketFactory trusting(String pem) throws IOException {
        try {
            return TrustedAuthorities.trusting(pem);
        } catch (GeneralSecurityException e) {
            throw new IOException(
                    "cannot use the CA bundle for S3: %s. Set AWS_CA_BUNDLE to a PEM file".formatted(e.getMessage()),
                    e);
        }
    }

    /// Sends a request once. A socket write has no time-out, so this runs on a virtual thread, whose interrupt closes
    /// the socket.
    Reply send(Request request) throws IOException, InterruptedException {
        AtomicLong progress = new AtomicLong();
        FutureTask<Reply> exchange = new FutureTask<>(() -> exchange(request, progress));
        Thread _ = Thread.ofVirtual().name("s3-request").start(exchange);
        try {
            for (long seen = -1; seen != progress.get(); ) {
                seen = progress.get();
                try {
                    return exchange.get(STALL_TIMEOUT.toMillis(), TimeUnit.MILLISECONDS);
                } catch (TimeoutException _) {
                    // The loop ends unless bytes have moved.
                }
            }
            throw new SocketTimeoutException(
                    "the server has not responded for %d s".formatted(STALL_TIMEOUT.toSeconds()));
        } catch (ExecutionException e) {
            if (e.getCause() instanceof HttpRetryException rejected) {
                // The JDK discards the reply if a request with a body gets status 401.
                return new Reply(rejected.responseCode(), Map.of(), new byte[0]);
            }
            throw e.getCause() instanceof IOException failure ? failure : new IOException(e.getCause());
        } finally {
            boolean _ = exchange.cancel(true);
        }
    }

    private Reply exchange(Request request, AtomicLong progress) throws IOException {
        HttpURLConnection connection = connect(request);
        if (request.method().startsWith("P")) {
            connection.setDoOutput(true);
            connection.setFixedLengthStreamingMode(request.payload().length());
            try (OutputStream out = connection.getOutputStream()) {
                request.payload().writer().writeTo(new OutputStream() {
                    @Override
                    public void write(int value) throws IOException {
                        out.write(value);
                    }

                    @Override
                    public void write(byte[] bytes, int offset, int length) throws IOException {
                        out.write(bytes, offset, length);
                        progress.addAndGet(length);
                    }
                });
            }
        }
        int status = connection.getResponseCode();
        Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
        connection.getHeaderFields().forEach((name, values) -> headers.put(String.valueOf(name), values.getFirst()));
        long length = request.method().equals("HEAD") ? 0 : connection.getContentLengthLong();
        try (InputStream in = status < 400 ? connection.getInputStream() : connection.getErrorStream()) {
            return new Reply(status, headers, in == null ? new byte[0] : read(in, length, progress));
        }
    }

    /// @param length the announced length, or -1
    private static byte[] read(InputStream in, long length, AtomicLong progress) throws IOException {
        ByteArrayOutputStream body = new ByteArrayOutputStream(Math.clamp(length, 0, REPLY_BYTES_MAX));
        byte[] buffer = new byte[16 << 10];
        for (int count = in.read(buffer); count >= 0; count = in.read(buffer)) {
            body.write(buffer, 0, count);
            if (body.size() > REPLY_BYTES_MAX) {
                throw new IOException("the reply is longer than %d bytes".formatted(REPLY_BYTES_MAX));
            }
            progress.addAndGet(count);
        }
        if (body.size() < length) {
            throw new EOFException("the reply is incomplete");
        }
        return body.toByteArray();
    }

    private HttpURLConnection connect(Request request) throws IOException {
        String query = new TreeMap<>(request.query())
                .entrySet().stream()
                        .map(entry -> encode(entry.getKey()) + "=" + encode(entry.getValue()))
                        .collect(Collectors.joining("&"));
        URL url = URI.create(bucketUrl + "/" + encode(request.key()).replace("%2F", "/")
                        + (query.isEmpty() ? "" : "?" + query))
                .toURL();
        // TLS protects the data on its way, which spares a second hash of each image.
        String hash = bucketUrl.startsWith("https:") && request.query().containsKey("partNumber")
                ? "UNSIGNED-PAYLOAD"
                : HexFormat.of().formatHex(request.payload().digest("SHA-256"));
        Map<String, String> headers = new HashMap<>(request.headers());
        headers.put("x-amz-content-sha256", hash);
        if (request.method().equals("PUT")) {
            // A bucket with Object Lock requires a checksum, and this is the one that every server knows.
            headers.put(
                    "Content-MD5",
                    Base64.getEncoder().encodeToString(request.payload().digest("MD5")));
        }
        if (settings.sessionToken() != null) {
            headers.put("x-amz-security-token", settings.sessionToken());
        }
        // The library's own requests hold their bodies in memory, and a part can have gigabytes.
        String signature = AwsSignatureVersion4.computeSignatureForAuthorizationHeader(
                url,
                request.method(),
                "s3",
                settings.region(),
                () -> Instant.now().toEpochMilli(),
                headers,
                request.query(),
                hash,
                settings.accessKey(),
                settings.secretKey());
        HttpURLConnection connection = (HttpURLConnection) url.openConnection();
        if (sockets != null && connection instanceof HttpsURLConnection secure) {
            secure.setSSLSocketFactory(sockets);
        }
        connection.setRequestMethod(request.method());
        connection.setInstanceFollowRedirects(false);
        connection.setConnectTimeout(CONNECT_TIMEOUT_MILLIS);
        headers.forEach(connection::setRequestProperty);
        connection.setRequestProperty("Content-Type", "application/octet-stream");
        connection.setRequestProperty("Authorization", signature);
        return connection;
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8)
                .replace("+", "%20")
                .replace("*", "%2A")
                .replace("%7E", "~");
    }
}
