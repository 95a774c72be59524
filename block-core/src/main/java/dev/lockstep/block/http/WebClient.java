package dev.lockstep.block.http;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.Socket;
import java.net.URI;
import java.net.URL;
import java.net.UnknownHostException;
import java.util.concurrent.CancellationException;
import javax.net.ssl.SSLSocket;
import org.apache.hc.client5.http.SystemDefaultDnsResolver;
import org.apache.hc.client5.http.classic.methods.HttpUriRequestBase;
import org.apache.hc.client5.http.config.RequestConfig;
import org.apache.hc.client5.http.impl.classic.CloseableHttpClient;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.client5.http.impl.io.ManagedHttpClientConnectionFactory;
import org.apache.hc.client5.http.impl.io.PoolingHttpClientConnectionManager;
import org.apache.hc.client5.http.impl.io.PoolingHttpClientConnectionManagerBuilder;
import org.apache.hc.client5.http.protocol.HttpClientContext;
import org.apache.hc.core5.http.ClassicHttpResponse;
import org.apache.hc.core5.http.ContentLengthStrategy;
import org.apache.hc.core5.http.EndpointDetails;
import org.apache.hc.core5.http.HttpMessage;
import org.apache.hc.core5.http.Method;
import org.apache.hc.core5.http.config.Http1Config;
import org.apache.hc.core5.http.protocol.HttpContext;
import org.apache.hc.core5.net.URIAuthority;
import org.apache.hc.core5.util.TimeValue;
import org.apache.hc.core5.util.Timeout;

/// The process's HTTP client, which is Apache HttpClient. Thread-safe.
///
/// The callers follow redirects and repeat failed requests, because only they know which server may receive the
/// credentials, and whether a write may be sent twice. The JDK's clients try only a host's first address.
public final class WebClient {
    private static final PoolingHttpClientConnectionManager POOL = PoolingHttpClientConnectionManagerBuilder.create()
            // Each caller limits its parallel requests.
            .setMaxConnTotal(Integer.MAX_VALUE)
            .setMaxConnPerRoute(Integer.MAX_VALUE)
            .setDnsResolver(new Resolver())
            .setHappyEyeballsEnabled(true)
            .setTlsSocketStrategy((socket, host, port, _, context) -> startTls(socket, host, port, context))
            .setConnectionFactory(ManagedHttpClientConnectionFactory.builder()
                    .http1Config(Http1Config.custom()
                            .setMaxLineLength(32 << 10)
                            .setMaxHeaderCount(128)
                            .build())
                    .incomingContentLengthStrategy(WebClient::bodyLength)
                    .build())
            .build();

    private static final CloseableHttpClient CLIENT = HttpClients.custom()
            .setConnectionManager(POOL)
            .setKeepAliveStrategy((_, _) -> TimeValue.ofSeconds(5))
            .evictExpiredConnections()
            .setUserAgent("lockstep")
            .disableAutomaticRetries()
            .disableRedirectHandling()
            .disableContentCompression()
            .disableCookieManagement()
            .build();

    private WebClient() {}

    /// Creates a request without the URL's login. Cancelling it closes the connection, unless the response's body has
    /// been read to its end. Closing the response instead would first download the rest.
    @SuppressWarnings("deprecation") // The successor of setConnectTimeout applies to the whole pool.
    public static HttpUriRequestBase newRequest(String method, URI target, int connectSeconds, int silenceSeconds)
            throws IOException {
        URL url = target.toURL();
        var request = new HttpUriRequestBase(method, target);
        request.setAuthority(new URIAuthority(url.getHost(), url.getPort()));
        request.setConfig(RequestConfig.custom()
                .setConnectTimeout(Timeout.ofSeconds(connectSeconds))
                .setResponseTimeout(Timeout.ofSeconds(silenceSeconds))
                .setAuthenticationEnabled(false)
                .setProtocolUpgradeEnabled(false)
                .build());
        return request;
    }

    /// Sends a request, and returns the response before its body is read. A write is never sent twice.
    public static ClassicHttpResponse send(HttpUriRequestBase request, TrustedAuthorities trust) throws IOException {
        HttpClientContext context = HttpClientContext.create();
        // The pool reuses a connection only for the same token, so an unverified one never serves a verifying caller.
        context.setUserToken(trust);
        try {
            return execute(request, context);
        } catch (IOException e) {
            EndpointDetails connection = context.getEndpointDetails();
            boolean wasIdle = connection != null && connection.getResponseCount() > 0;
            if (!wasIdle || !Method.isSafe(request.getMethod()) || e instanceof InterruptedIOException) {
                throw e;
            }
            // A server may close its idle connections at any time.
            POOL.closeIdle(TimeValue.ZERO_MILLISECONDS);
            return execute(request, context);
        }
    }

    private static ClassicHttpResponse execute(HttpUriRequestBase request, HttpContext context) throws IOException {
        try {
            return CLIENT.executeOpen(null, request, context);
        } catch (UncheckedIOException e) {
            throw e.getCause();
        } catch (CancellationException _) {
            throw new InterruptedIOException("interrupted");
        }
    }

    private static SSLSocket startTls(Socket socket, String host, int port, HttpContext context) {
        try {
            return ((TrustedAuthorities) HttpClientContext.cast(context).getUserToken()).secure(socket, host, port);
        } catch (IOException e) {
            // HttpClient would try the next address, whose failure would hide a rejected certificate.
            throw new UncheckedIOException(e);
        }
    }

    /// HttpClient's own rule rejects a repeated `Content-Length`, which some proxies send, also as one list.
    private static long bodyLength(HttpMessage message) {
        if (header(message, "Transfer-Encoding").equalsIgnoreCase("chunked")) {
            return ContentLengthStrategy.CHUNKED;
        }
        String length = header(message, "Content-Length").replaceFirst(",.*", "");
        return length.matches("\\d{1,18}") ? Long.parseLong(length) : ContentLengthStrategy.UNDEFINED;
    }

    /// Returns a header's last value, or an empty text.
    static String header(HttpMessage message, String name) {
        return message.containsHeader(name) ? message.getLastHeader(name).getValue() : "";
    }

    private static final class Resolver extends SystemDefaultDnsResolver {
        @Override
        public InetAddress[] resolve(String host) throws UnknownHostException {
            // RFC 6761 reserves the names below localhost for loopback, but many resolvers do not know them.
            // A URL encodes the percent sign before an IPv6 zone.
            return super.resolve(
                    host.replaceFirst("(?i).*\\.localhost\\.?$", "localhost").replace("%25", "%"));
        }
    }
}
