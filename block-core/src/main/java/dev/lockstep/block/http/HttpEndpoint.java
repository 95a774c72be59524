package dev.lockstep.block.http;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Urls;
import java.io.IOException;
import java.net.HttpURLConnection;
import java.net.URI;
import java.security.cert.CertificateException;
import java.util.Map;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLException;

/// Sends range requests for one URL, and follows redirects.
///
/// @param credentials the headers that only the URL's own origin receives
/// @param timeoutSeconds how long the server may be silent
/// @hidden
public record HttpEndpoint(URI url, Map<String, String> credentials, TrustedAuthorities trust, int timeoutSeconds) {
    private static final int REDIRECTS_MAX = 10;

    /// Returns the URL without its credentials and query.
    @Override
    public String toString() {
        return Urls.origin(url) + url.getRawPath();
    }

    BlockException failure(String reason) {
        return new BlockException(Kind.IO, "cannot read %s: %s".formatted(this, reason));
    }

    /// Requests `[offset, end)` from `start`, and returns the first response that is not a redirect.
    HttpURLConnection get(URI start, long offset, long end) throws IOException {
        URI at = start;
        for (int redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
            HttpURLConnection response = send(at, offset, end);
            String location = response.getHeaderField("Location");
            if (response.getResponseCode() / 100 != 3 || location == null) {
                return response;
            }
            response.disconnect();
            try {
                String reference = (location.startsWith("?") ? at.getRawPath() : "") + location.replace(" ", "%20");
                at = Urls.parse(at.resolve(reference).toString());
            } catch (IllegalArgumentException | BlockException _) {
                throw failure("the server redirects to something other than an http or https URL");
            }
            if (response instanceof HttpsURLConnection && !at.getScheme().equalsIgnoreCase("https")) {
                throw failure(
                        "the server redirects from https to %s, which is not encrypted".formatted(Urls.origin(at)));
            }
        }
        throw failure("the server redirects more than %d times".formatted(REDIRECTS_MAX));
    }

    private HttpURLConnection send(URI target, long offset, long end) throws IOException {
        HttpURLConnection request = (HttpURLConnection) target.toURL().openConnection();
        if (request instanceof HttpsURLConnection secure) {
            trust.applyTo(secure);
        }
        request.setInstanceFollowRedirects(false);
        request.setConnectTimeout(timeoutSeconds * 1000);
        request.setReadTimeout(timeoutSeconds * 1000);
        request.setRequestProperty("User-Agent", "lockstep");
        request.setRequestProperty("Accept-Encoding", "identity");
        request.setRequestProperty("Range", "bytes=" + offset + "-" + (end - 1));
        if (Urls.origin(target).equals(Urls.origin(url))) {
            credentials.forEach(request::setRequestProperty);
        }
        try {
            // After a failure, each accessor of the response would connect again.
            request.connect();
            int _ = request.getResponseCode();
            return request;
        } catch (IOException e) {
            request.disconnect();
            throw e instanceof SSLException && e.getCause() instanceof CertificateException cause
                    ? failure(
                            "the certificate of %s is not accepted: %s. Name a private CA with SSL_CERT_FILE or cainfo"
                                    .formatted(
                                            target.getHost(),
                                            String.valueOf(cause.getMessage()).replaceFirst(".*: ", "")))
                    : e;
        }
    }
}
