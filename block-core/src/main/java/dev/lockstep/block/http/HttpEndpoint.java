package dev.lockstep.block.http;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Urls;
import java.io.IOException;
import java.net.URI;
import java.security.cert.CertificateException;
import java.time.Instant;
import java.util.Base64;
import java.util.Date;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javax.net.ssl.SSLException;
import org.apache.hc.client5.http.classic.methods.HttpUriRequestBase;
import org.apache.hc.core5.http.ClassicHttpResponse;
import org.apache.hc.core5.http.HttpEntity;

/// Sends range requests for one URL, and follows redirects. Thread-safe.
public final class HttpEndpoint {
    private static final int REDIRECTS_MAX = 50;

    final URI url;
    final TrustedAuthorities trust;
    final int timeoutSeconds;
    final int retrySeconds;
    private final Map<String, String> credentials;

    /// The `System.nanoTime` at which the last `Retry-After` of each origin passes.
    private final Map<String, Long> pauseEndNanos = new ConcurrentHashMap<>();

    /// The server has asked for a pause with `Retry-After`.
    static final class BusyException extends IOException {
        private static final long serialVersionUID = 1;

        BusyException() {
            super("the server returns Retry-After, so it is overloaded or under maintenance");
        }
    }

    /// A response whose body has not been read. Closing it closes the connection, unless [#finish] has released that.
    record Reply(URI url, HttpUriRequestBase request, ClassicHttpResponse message) implements AutoCloseable {
        /// Returns a header's last value, or an empty text.
        String header(String name) {
            return WebClient.header(message, name);
        }

        /// Returns a header's date in seconds since 1970, or 0.
        @SuppressWarnings({"deprecation", "JavaUtilDate"}) // HttpClient's parser loads the names of all time zones.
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

        /// Returns the connection to the pool if the body has ended.
        void finish() throws IOException {
            HttpEntity body = message.getEntity();
            if (body.getContentLength() >= 0 || body.isChunked()) {
                int _ = body.getContent().read();
            }
        }

        @Override
        public void close() {
            boolean _ = request.cancel();
        }
    }

    /// Creates an endpoint without connecting.
    ///
    /// @param credentials the headers that only the URL's own origin receives
    /// @param timeoutSeconds how long the server may be silent
    /// @param retrySeconds how long a read is repeated after its first failure
    public HttpEndpoint(
            URI url, Map<String, String> credentials, TrustedAuthorities trust, int timeoutSeconds, int retrySeconds) {
        this.url = url;
        this.credentials = credentials;
        this.trust = trust;
        this.timeoutSeconds = timeoutSeconds;
        this.retrySeconds = retrySeconds;
    }

    /// Returns the value of `Authorization` for `USER:PASSWORD`.
    public static String basicAuthorization(String login) {
        return "Basic " + Base64.getEncoder().encodeToString(login.getBytes(UTF_8));
    }

    /// Returns the URL without its credentials and query.
    @Override
    public String toString() {
        return Urls.name(url);
    }

    BlockException failure(String reason) {
        return new BlockException(Kind.IO, "cannot read %s: %s".formatted(this, reason));
    }

    /// Requests `[offset, end)` from `start`, and returns the first response that is not a redirect.
    ///
    /// HttpClient's own redirects would download each body without limit, and reject targets that curl accepts.
    Reply get(URI start, long offset, long end) throws IOException {
        URI at = start;
        for (int redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
            Reply reply = send(at, offset, end);
            if (reply.message().getCode() / 100 != 3 || reply.header("Location").isEmpty()) {
                return reply;
            }
            reply.close();
            try {
                at = Urls.resolve(at, reply.header("Location"));
            } catch (IllegalArgumentException | BlockException _) {
                throw failure("the server redirects to something other than an http or https URL");
            }
            if (trust.verifies
                    && reply.url().getScheme().equals("https")
                    && at.getScheme().equals("http")) {
                throw failure(("the server redirects from https to %s, which is not encrypted. Use another mirror,"
                                + " or set sslverify=off")
                        .formatted(Urls.origin(at)));
            }
        }
        throw failure("the server redirects more than %d times".formatted(REDIRECTS_MAX));
    }

    /// Sends one request, unless the server's `Retry-After` has not passed.
    private Reply send(URI target, long offset, long end) throws IOException {
        String origin = Urls.origin(target);
        pauseEndNanos.values().removeIf(nanos -> System.nanoTime() - nanos >= 0);
        if (pauseEndNanos.containsKey(origin)) {
            throw new BusyException();
        }
        HttpUriRequestBase request = WebClient.newRequest("GET", target, timeoutSeconds, timeoutSeconds);
        request.setHeader("Accept", "*/*");
        request.setHeader("Accept-Encoding", "identity");
        request.setHeader("Range", "bytes=" + offset + "-" + (end - 1));
        if (Urls.login(target).contains(":")) {
            request.setHeader("Authorization", basicAuthorization(Urls.login(target)));
        }
        if (origin.equals(Urls.origin(url))) {
            credentials.forEach(request::setHeader);
        }
        try {
            Reply reply = new Reply(target, request, WebClient.send(request, trust));
            long pauseSeconds = reply.isTransient() ? reply.retryAfterSeconds() : 0;
            if (pauseSeconds > 0) {
                reply.close();
                pauseEndNanos.put(origin, System.nanoTime() + Math.min(pauseSeconds, retrySeconds) * 1_000_000_000);
                throw new BusyException();
            }
            return reply;
        } catch (SSLException e) {
            throw e.getCause() instanceof CertificateException cause
                    ? failure(
                            "the certificate of %s is not accepted: %s. Name a private CA with SSL_CERT_FILE or cainfo"
                                    .formatted(
                                            target.toURL().getHost(),
                                            String.valueOf(cause.getMessage()).replaceFirst(".*: ", "")))
                    : e;
        }
    }
}
