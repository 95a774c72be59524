package dev.lockstep.block.http;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Urls;
import dev.lockstep.block.http.WebServer.Reply;
import java.io.IOException;
import java.net.URI;
import java.security.cert.CertificateException;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javax.net.ssl.SSLException;

/// Sends range requests for one URL, and follows redirects. Thread-safe.
public final class HttpEndpoint {
    private static final int REDIRECTS_MAX = 50;

    final URI url;
    final TrustedAuthorities trust;
    final int timeoutSeconds;
    final int retrySeconds;
    private final Map<String, String> credentials;
    private final Map<String, WebServer> servers = new ConcurrentHashMap<>();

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
    Reply get(URI start, long offset, long end) throws IOException {
        URI at = start;
        for (int redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
            Reply reply = send(at, offset, end);
            if (reply.message.getCode() / 100 != 3 || reply.header("Location").isEmpty()) {
                return reply;
            }
            reply.close();
            try {
                at = Urls.resolve(at, reply.header("Location"));
            } catch (IllegalArgumentException | BlockException _) {
                throw failure("the server redirects to something other than an http or https URL");
            }
            if (trust.verifies
                    && reply.url.getScheme().equals("https")
                    && at.getScheme().equals("http")) {
                throw failure(("the server redirects from https to %s, which is not encrypted. Use another mirror,"
                                + " or set sslverify=off")
                        .formatted(Urls.origin(at)));
            }
        }
        throw failure("the server redirects more than %d times".formatted(REDIRECTS_MAX));
    }

    private Reply send(URI target, long offset, long end) throws IOException {
        Map<String, String> headers =
                new HashMap<>(Map.of("User-Agent", "lockstep", "Accept", "*/*", "Accept-Encoding", "identity"));
        headers.put("Range", "bytes=" + offset + "-" + (end - 1));
        if (Urls.login(target).contains(":")) {
            headers.put("Authorization", basicAuthorization(Urls.login(target)));
        }
        if (Urls.origin(target).equals(Urls.origin(url))) {
            headers.putAll(credentials);
        }
        if (servers.size() > REDIRECTS_MAX) {
            servers.clear();
        }
        try {
            return servers.computeIfAbsent(Urls.origin(target), _ -> new WebServer(this))
                    .get(target, headers);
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
