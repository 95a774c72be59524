package dev.lockstep.cli.colo;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class PairWildcardTest {
    @TempDir
    private Path directory;

    @Test
    void init_writes_an_address_that_earlier_releases_can_bind() {
        assertEquals("0.0.0.0", PairWildcard.forHosts("localhost", "127.0.0.2"));
        assertEquals("[::]", PairWildcard.forHosts("localhost", "[::1]"));
        assertEquals("[::]", PairWildcard.forHosts("::1", "127.0.0.2"));
    }

    /// An empty host stands for a file that the operator has written.
    @ParameterizedTest
    @CsvSource({
        "localhost, 0.0.0.0:1,   [::1]:1,     [::]:1",
        "::1,       0.0.0.0:1,   127.0.0.2:1, [::]:1",
        "localhost, 0.0.0.0:1,   127.0.0.2:1, 0.0.0.0:1",
        "localhost, 0.0.0.0:2,   [::1]:1,     0.0.0.0:2",
        "localhost, 127.0.0.1:1, [::1]:1,     127.0.0.1:1",
        ",          0.0.0.0:1,   [::1]:1,     0.0.0.0:1"
    })
    void ipv6_is_added_only_to_the_wildcard_of_init_and_only_if_the_pair_needs_it(
            String self, String given, String peer, String bound) throws IOException {
        String header = self == null ? "" : "# Options of `lockstep colo node` on %s. Its peer is b.\n".formatted(self);
        Path config = Files.writeString(directory.resolve("vm1.pair"), header + "listen = 0.0.0.0:1\n");
        assertEquals(
                Address.parse(bound), PairWildcard.toBind("listen", Address.parse(given), Address.parse(peer), config));
    }
}
