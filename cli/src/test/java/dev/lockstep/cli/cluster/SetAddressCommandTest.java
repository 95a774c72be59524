package dev.lockstep.cli.cluster;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.cli.common.ServerConfig;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

final class SetAddressCommandTest {
    @Test
    void a_listener_at_a_lost_address_is_found_before_the_service_stops(@TempDir Path directory) throws IOException {
        Path file = directory.resolve("cluster.host");
        for (String line : List.of(
                "metrics = 10903",
                "metrics = 0.0.0.0:1",
                "metrics = [::]:1",
                "metrics = localhost:1",
                "export = unix:/a")) {
            ServerConfig config = ServerConfig.read(Files.writeString(file, line));
            assertDoesNotThrow(() -> SetAddressCommand.checkClientAddresses(config));
        }
        for (String line : List.of("metrics = 203.0.113.77:1", "export = [2001:db8::77]:1")) {
            ServerConfig config = ServerConfig.read(Files.writeString(file, line));
            assertThrows(IOException.class, () -> SetAddressCommand.checkClientAddresses(config));
        }
    }
}
