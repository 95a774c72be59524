package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;

/// For tests of servers that have only the launcher's JVM options.
///
/// Most tests restrict their servers to C1 and the serial collector. Without C2, TLS with pre-shared keys prefers
/// ChaCha20, so those tests do not run the cipher of production.
public final class Shipped {
    /// Removes the tests' JVM options from a server's environment.
    public static final Map<String, String> ENVIRONMENT = Map.of("LOCKSTEP_JAVA_OPTS", "");

    /// The record header, handshake header, version, random, session ID and cipher suite (RFC 8446, 4.1.3).
    private static final Pattern SERVER_HELLO = Pattern.compile("160303.{4}02.{6}0303.{64}(?:00|20.{64})(.{4})");

    /// `TLS_AES_128_GCM_SHA256` and `TLS_AES_256_GCM_SHA384`.
    private static final Set<String> AES_GCM = Set.of("1301", "1302");

    private Shipped() {}

    /// Asserts that a server has answered at least one TLS handshake, and has chosen AES-GCM in each.
    ///
    /// @param sent contains the bytes that the server has sent, in hexadecimal
    public static void assertAesGcm(String sent) {
        List<String> suites =
                SERVER_HELLO.matcher(sent).results().map(it -> it.group(1)).toList();
        assertFalse(suites.isEmpty(), "the server has sent no ServerHello");
        assertTrue(AES_GCM.containsAll(suites), () -> "not all cipher suites are AES-GCM: " + suites);
    }
}
