package dev.lockstep.cluster.access;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.nbd.tls.PskSessions;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The keys of one host. Its file is a valid one for `--tls-psk`, in which the default user has the current key.
///
/// @param current the key with which the host connects, and from which its certificates and tokens are derived
/// @param other the next or the previous key, which it also accepts during a rotation; otherwise null
public record KeyRing(ClusterKey current, @Nullable ClusterKey other) implements PskSessions.Keys {
    /// The name of the file, beside the host's configuration.
    public static final String FILE = "cluster.psk";

    private static final String USER = TlsCredentials.PSK_USERNAME_DEFAULT;
    private static final String OTHER_USER = "rotation";

    public static KeyRing read(Path file) throws IOException {
        return parse(file.toString(), TextFile.read(file));
    }

    /// Parses what [#text] returns.
    ///
    /// @param origin names the text in an error
    public static KeyRing parse(String origin, TextFile text) throws IOException {
        List<TextFile.Line> lines = text.statements("#");
        try {
            Map<String, ClusterKey> keys = new HashMap<>();
            for (TextFile.Line line : lines) {
                String[] parts = line.text().replaceFirst("\\s#.*", "").split(":", 2);
                keys.put(TextFile.strip(parts[0]), ClusterKey.parse(parts[parts.length - 1]));
            }
            ClusterKey current = keys.get(USER);
            ClusterKey other = keys.get(OTHER_USER);
            if (current != null && lines.size() == (other == null ? 1 : 2)) {
                return new KeyRing(current, other);
            }
        } catch (IOException _) {
            // Reported below.
        }
        throw new IOException(
                "%s does not hold exactly one key of a cluster; copy it from another host".formatted(origin));
    }

    public String text() {
        return USER + ":" + current.hex() + "\n" + (other == null ? "" : OTHER_USER + ":" + other.hex() + "\n");
    }

    /// Returns the accepted keys, the current one first.
    public List<ClusterKey> all() {
        return other == null ? List.of(current) : List.of(current, other);
    }

    public Optional<ClusterKey> find(String fingerprint) {
        return all().stream()
                .filter(key -> key.fingerprint().equals(fingerprint))
                .findFirst();
    }

    /// During a rotation the hosts differ in their current keys, so a client names its key. At other times it uses
    /// the identity that all releases know.
    @Override
    public String identity() {
        return other == null ? USER : identity(current);
    }

    private static String identity(ClusterKey key) {
        return "key-" + key.fingerprint();
    }

    @Override
    public byte @Nullable [] secret(String identity) {
        if (identity.equals(USER)) {
            return current.bytes();
        }
        return all().stream()
                .filter(key -> identity(key).equals(identity))
                .findFirst()
                .map(ClusterKey::bytes)
                .orElseGet(() -> JoinToken.secret(current, identity, Time.now()));
    }
}
