package dev.lockstep.it.program;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests `--socket-group` and `--socket-mode`. [SystemIT] tests a group that other users share.
@Slow
class SocketAccessIT {
    @TempDir
    Path directory;

    @Test
    void the_socket_has_its_mode_when_the_server_is_ready() throws Exception {
        Path socket = directory.resolve("socket");
        // An abbreviation of qemu-nbd's --socket stays unambiguous.
        try (Lockstep _ = Lockstep.start("nbd", "--sock", socket.toString(), "--socket-mode", "0606", "null-co://")) {
            assertEquals("rw----rw-", PosixFilePermissions.toString(Files.getPosixFilePermissions(socket)));
        }
    }

    @ParameterizedTest
    @CsvSource({
        "-k SOCKET --socket-mode rw, is not an octal mode",
        "-k SOCKET --socket-group no-such-group, there is no group 'no-such-group'",
        "-b 127.0.0.1 -p 0 --socket-mode 660, need a Unix socket"
    })
    void an_option_that_cannot_take_effect_is_rejected(String options, String message) {
        Path socket = directory.resolve("socket");
        String errors = Lockstep.run(("nbd null-co:// " + options.replace("SOCKET", socket.toString())).split(" "))
                .expectErrorLine();
        assertTrue(errors.contains(message), errors);
        assertFalse(Files.exists(socket));
    }
}
