package dev.lockstep.nbd.tls;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.block.text.TextFile.Line;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.UriTls;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import javax.net.ssl.SSLEngine;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Pre-shared keys in a file, or one key in memory. See [TlsCredentials#psk].
final class PskCredentials implements TlsCredentials {
    private static final Logger LOG = LoggerFactory.getLogger(PskCredentials.class);

    private final @Nullable Path file;
    private final String origin;
    private final FailureLog warnings = new FailureLog(LOG);
    private final Endpoint endpoint;
    private final String username;
    private final ReloadedFiles<Map<String, byte[]>> keys;

    PskCredentials(Path file, Endpoint endpoint, String username) {
        this.file = file;
        this.origin = file.toString();
        this.endpoint = endpoint;
        this.username = username;
        this.keys = new ReloadedFiles<>(List.of(file), () -> load(file));
    }

    PskCredentials(byte[] key, Endpoint endpoint, String username) {
        this.file = null;
        this.origin = "memory";
        this.endpoint = endpoint;
        this.username = username;
        Map<String, byte[]> only = Map.of(username, key.clone());
        this.keys = new ReloadedFiles<>(List.of(), () -> only);
    }

    @Override
    public UriTls toUri(@Nullable String hostname) {
        return new UriTls(null, file == null ? null : file.toAbsolutePath(), username, null, true);
    }

    @Override
    public Endpoint endpoint() {
        return endpoint;
    }

    @Override
    public void check() throws IOException {
        keys.current();
    }

    @Override
    public SSLEngine newEngine(@Nullable String host) throws IOException {
        Map<String, byte[]> current = keys.current();
        byte[] own = current.get(username);
        if (endpoint == Endpoint.SERVER) {
            return PskPeers.server(current::get, (_, _, _) -> {});
        }
        if (own == null) {
            throw unknownUser();
        }
        return PskPeers.client(username, own, (_, _, _) -> {});
    }

    @Override
    public String toString() {
        return "pre-shared keys in " + origin;
    }

    private IOException unknownUser() {
        return new IOException("%s has no key for the user '%s'".formatted(origin, username));
    }

    private Map<String, byte[]> load(Path file) throws IOException {
        Map<String, byte[]> found = new HashMap<>();
        for (Line line : TextFile.read(file).statements("#")) {
            String entry = line.text().replaceFirst("(?<=:)(\\s*\\p{XDigit}*)\\s+#.*", "$1");
            int colon = entry.lastIndexOf(':');
            String user = TextFile.strip(entry.substring(0, Math.max(0, colon)));
            if (user.isEmpty()) {
                throw line.error("expected USERNAME:HEXKEY on one line");
            }
            byte[] key = key(line, TextFile.strip(entry.substring(colon + 1)));
            byte[] earlier = found.put(user, key);
            if (earlier != null && !Arrays.equals(earlier, key)) {
                warnings.warn(
                        line.number(),
                        line.locate("this key replaces an earlier one for '%s'; QEMU and libnbd use the first"
                                .formatted(user)));
            }
        }
        if (found.isEmpty()) {
            throw new IOException("%s contains no key; add a line USERNAME:HEXKEY".formatted(file));
        }
        if (endpoint == Endpoint.CLIENT && !found.containsKey(username)) {
            throw unknownUser();
        }
        return Map.copyOf(found);
    }

    private static byte[] key(Line line, String digits) throws IOException {
        if (digits.isEmpty()) {
            throw line.error(
                    "the key is empty, which would admit any client; generate one with `openssl rand -hex 32`");
        }
        try {
            return HexFormat.of().parseHex(digits);
        } catch (IllegalArgumentException _) {
            throw line.error("expected USERNAME:HEXKEY, where the key is an even number of hexadecimal digits");
        }
    }
}
