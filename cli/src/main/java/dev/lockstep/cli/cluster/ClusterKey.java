package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.List;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/// The secret that all hosts of a cluster share. It is the pre-shared key of their TLS connections.
final class ClusterKey {
    /// The name of the key file, beside the host's configuration.
    static final String FILE = "cluster.psk";

    private static final int BYTES = 32;
    private static final int FINGERPRINT_BYTES = 4;

    private final byte[] bytes;

    private ClusterKey(byte[] bytes) {
        this.bytes = bytes;
    }

    static ClusterKey generate() {
        byte[] bytes = new byte[BYTES];
        new SecureRandom().nextBytes(bytes);
        return new ClusterKey(bytes);
    }

    /// Parses the hexadecimal form.
    static ClusterKey parse(String text) throws IOException {
        String digits = TextFile.strip(text);
        if (!digits.matches("\\p{XDigit}{%d}".formatted(2 * BYTES))) {
            throw new IOException(("the key is not %d hexadecimal digits; copy the whole command that"
                            + " `lockstep cluster invite` prints on a host of the cluster")
                    .formatted(2 * BYTES));
        }
        return new ClusterKey(HexFormat.of().parseHex(digits));
    }

    /// Reads a file that holds [#fileText].
    static ClusterKey read(Path file) throws IOException {
        List<TextFile.Line> lines = TextFile.read(file).statements("#");
        try {
            return parse(lines.size() == 1 ? lines.getFirst().text().replaceAll("\\s#.*|^[^:]*:", "") : "");
        } catch (IOException e) {
            throw new IOException(
                    "%s does not hold exactly one key of a cluster; copy it from another host".formatted(file), e);
        }
    }

    String hex() {
        return HexFormat.of().formatHex(bytes);
    }

    /// Returns the content of a file for `--tls-psk`.
    String fileText() {
        return TlsCredentials.PSK_USERNAME_DEFAULT + ":" + hex() + "\n";
    }

    TlsCredentials clientCredentials() {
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
    String fingerprint() {
        return HexFormat.of().formatHex(derive("lockstep cluster fingerprint"), 0, FINGERPRINT_BYTES);
    }
}
