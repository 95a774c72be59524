package dev.lockstep.backup.s3;

import com.github.davidmoten.aws.lw.client.internal.auth.AwsSignatureVersion4;
import dev.lockstep.block.http.TrustedAuthorities;
import dev.lockstep.block.http.WebClient;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.net.URI;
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
import org.apache.commons.io.input.ProxyInputStream;
import org.apache.commons.io.output.ProxyOutputStream;
import org.apache.hc.client5.http.classic.methods.HttpUriRequestBase;
import org.apache.hc.core5.http.ClassicHttpResponse;
import org.apache.hc.core5.http.ContentType;
import org.apache.hc.core5.http.HttpEntity;
import org.apache.hc.core5.http.io.entity.EntityTemplate;

/// Signs and sends single requests to a bucket. Thread-safe.
final class S3Transport {
    /// How long a request may go without sending or receiving a byte.
    private static final Duration STALL_TIMEOUT = Duration.ofSeconds(60);

    private static final int CONNECT_TIMEOUT_SECONDS = 10;

    /// The longest reply, which bounds the size of a manifest.
    private static final int REPLY_BYTES_MAX = 64 << 20;

    private final S3Settings settings;
    private final String bucketUrl;
    private final TrustedAuthorities trust;

    /// Whether the upload of a part has failed without a reply. A server may reject a part without reading it, so
    /// later parts first wait for its consent, which costs a round trip.
    private volatile boolean hasLostPart;

    /// @param key the object, or an empty string for the bucket
    record Request(String method, String key, Map<String, String> query, Map<String, String> headers, Payload payload) {
        boolean isConditionalWrite() {
            return method.startsWith("P") && (headers.containsKey("If-Match") || headers.containsKey("If-None-Match"));
        }
    }

    S3Transport(S3Settings settings, String bucket) throws IOException {
        this.settings = settings;
        bucketUrl = settings.url(bucket);
        try {
            trust = new TrustedAuthorities(settings.certificates());
        } catch (GeneralSecurityException e) {
            throw new IOException(
                    "cannot use the CA bundle for S3: %s. Set AWS_CA_BUNDLE to a PEM file".formatted(e.getMessage()),
                    e);
        }
    }

    S3Settings settings() {
        return settings;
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
            throw e.getCause() instanceof IOException failure ? failure : new IOException(e.getCause());
        } finally {
            boolean _ = exchange.cancel(true);
        }
    }

    private Reply exchange(Request request, AtomicLong progress) throws IOException {
        HttpUriRequestBase signed = sign(request);
        Payload payload = request.payload();
        if (request.method().startsWith("P")) {
            signed.setEntity(new EntityTemplate(
                    payload.length(),
                    ContentType.APPLICATION_OCTET_STREAM,
                    out -> payload.writer().writeTo(new ProxyOutputStream(out) {
                        @Override
                        protected void afterWrite(int count) {
                            progress.addAndGet(count);
                        }
                    })));
        }
        boolean isPart = request.query().containsKey("partNumber");
        if (isPart && hasLostPart) {
            signed.setHeader("Expect", "100-continue");
        }
        try {
            ClassicHttpResponse response = WebClient.send(signed, trust);
            Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
            response.headerIterator().forEachRemaining(header -> headers.put(header.getName(), header.getValue()));
            HttpEntity body = response.getEntity();
            return new Reply(response.getCode(), headers, body == null ? new byte[0] : read(body, progress));
        } catch (IOException e) {
            if (isPart) {
                hasLostPart = true;
            }
            throw e;
        } finally {
            boolean _ = signed.cancel();
        }
    }

    private static byte[] read(HttpEntity body, AtomicLong progress) throws IOException {
        byte[] bytes = new ProxyInputStream(body.getContent()) {
            @Override
            protected void afterRead(int count) {
                progress.addAndGet(count);
            }
        }.readNBytes(REPLY_BYTES_MAX + 1);
        if (bytes.length > REPLY_BYTES_MAX) {
            throw new IOException("the reply is longer than %d bytes".formatted(REPLY_BYTES_MAX));
        }
        return bytes;
    }

    private HttpUriRequestBase sign(Request request) throws IOException {
        String query = new TreeMap<>(request.query())
                .entrySet().stream()
                        .map(entry -> encode(entry.getKey()) + "=" + encode(entry.getValue()))
                        .collect(Collectors.joining("&"));
        URI url = URI.create(
                bucketUrl + "/" + encode(request.key()).replace("%2F", "/") + (query.isEmpty() ? "" : "?" + query));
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
                url.toURL(),
                request.method(),
                "s3",
                settings.region(),
                () -> Instant.now().toEpochMilli(),
                headers,
                request.query(),
                hash,
                settings.accessKey(),
                settings.secretKey());
        // The stall timer of send() is the only limit on silence.
        HttpUriRequestBase signed = WebClient.newRequest(request.method(), url, CONNECT_TIMEOUT_SECONDS, 0);
        headers.forEach(signed::setHeader);
        signed.setHeader("Authorization", signature);
        return signed;
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8)
                .replace("+", "%20")
                .replace("*", "%2A")
                .replace("%7E", "~");
    }
}
