package dev.lockstep.cluster.access;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.runtime.HostRuntime;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.util.HexFormat;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import org.jspecify.annotations.Nullable;

/// The secret that all hosts of a cluster share. It is the pre-shared key of their TLS connections.
public final class ClusterKey {
    private static final int BYTES = 32;
    private static final int FINGERPRINT_BYTES = 4;

    private final byte[] bytes;
    private final String fingerprint;

    private ClusterKey(byte[] bytes) {
        this.bytes = bytes;
        fingerprint = HexFormat.of().formatHex(derive("lockstep cluster fingerprint"), 0, FINGERPRINT_BYTES);
    }

    public static ClusterKey generate() {
        byte[] bytes = new byte[BYTES];
        HostRuntime.CURRENT.random().nextBytes(bytes);
        return new ClusterKey(bytes);
    }

    /// Parses the hexadecimal form.
    public static ClusterKey parse(String text) throws IOException {
        String digits = TextFile.strip(text);
        if (!digits.matches("\\p{XDigit}{%d}".formatted(2 * BYTES))) {
            throw new IOException(("the key is not %d hexadecimal digits; copy the whole command that"
                            + " `lockstep cluster invite` prints on a host of the cluster")
                    .formatted(2 * BYTES));
        }
        return new ClusterKey(HexFormat.of().parseHex(digits));
    }

    public String hex() {
        return HexFormat.of().formatHex(bytes);
    }

    byte[] bytes() {
        return bytes.clone();
    }

    public TlsCredentials clientCredentials() {
        return TlsCredentials.pskKey(bytes, TlsCredentials.Endpoint.CLIENT);
    }

    /// Returns 32 bytes that depend on the key and on `purpose`, and do not reveal the key.
    byte[] derive(String purpose) {
        try {
            Mac mac = Mac.getInstance("HmacSHA256");
            mac.init(new SecretKeySpec(bytes, mac.getAlgorithm()));
            return mac.doFinal(purpose.getBytes(StandardCharsets.UTF_8));
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException("every JDK has HmacSHA256", e);
        }
    }

    /// Returns a short public name of the key.
    public String fingerprint() {
        return fingerprint;
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof ClusterKey key && MessageDigest.isEqual(bytes, key.bytes);
    }

    @Override
    public int hashCode() {
        return fingerprint.hashCode();
    }

    @Override
    public String toString() {
        return "key " + fingerprint;
    }
}
