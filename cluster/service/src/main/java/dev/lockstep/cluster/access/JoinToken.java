package dev.lockstep.cluster.access;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.io.IOException;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// A pre-shared key that expires, with which a new host fetches the cluster's key.
///
/// It is derived from the cluster's key and its time of expiry. It is therefore stored nowhere, works before etcd has
/// a quorum, and ends with a rotation of the key.
public final class JoinToken {
    private static final int SECRET_BYTES = 16;
    private static final Pattern TEXT = Pattern.compile("([0-9]{1,12})\\.(\\p{XDigit}{32})");
    private static final Pattern IDENTITY = Pattern.compile("token-([0-9]{1,12})");

    private final long expirySeconds;
    private final byte[] secret;

    private JoinToken(long expirySeconds, byte[] secret) {
        this.expirySeconds = expirySeconds;
        this.secret = secret;
    }

    public static JoinToken issue(ClusterKey key, Instant expiry) {
        long seconds = expiry.getEpochSecond();
        return new JoinToken(seconds, Arrays.copyOf(key.derive("lockstep join token " + seconds), SECRET_BYTES));
    }

    /// Whether a text is a token, even an incomplete one, rather than a [ClusterKey].
    public static boolean resembles(String text) {
        return text.contains(".");
    }

    /// Parses what [#text] returns.
    public static JoinToken parse(String text) throws IOException {
        Matcher parts = TEXT.matcher(TextFile.strip(text));
        if (!parts.matches()) {
            throw new IOException("the token is incomplete; copy the whole command that `lockstep cluster invite`"
                    + " prints on a host of the cluster");
        }
        return new JoinToken(Long.parseLong(parts.group(1)), HexFormat.of().parseHex(parts.group(2)));
    }

    /// Returns the pre-shared key of a TLS identity; null unless that names a token which has not expired.
    static byte @Nullable [] secret(ClusterKey key, String identity, Instant now) {
        Matcher parts = IDENTITY.matcher(identity);
        if (!parts.matches()) {
            return null;
        }
        Instant expiry = Instant.ofEpochSecond(Long.parseLong(parts.group(1)));
        return now.isBefore(expiry) ? issue(key, expiry).secret : null;
    }

    public boolean isValid(ClusterKey key, Instant now) {
        return MessageDigest.isEqual(secret, secret(key, identity(), now));
    }

    public Instant expiry() {
        return Instant.ofEpochSecond(expirySeconds);
    }

    public String text() {
        return expirySeconds + "." + HexFormat.of().formatHex(secret);
    }

    private String identity() {
        return "token-" + expirySeconds;
    }

    public TlsCredentials clientCredentials() {
        return TlsCredentials.pskKey(secret, TlsCredentials.Endpoint.CLIENT, identity());
    }
}
