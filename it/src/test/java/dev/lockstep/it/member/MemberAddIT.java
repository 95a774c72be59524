package dev.lockstep.it.member;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests what `colo member add` checks before it connects. No node runs, so an accepted file fails at its monitor.
class MemberAddIT {
    @TempDir
    Path directory;

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        fence = power-off bravo                | exit                       | the wrong host
        fence = SCRIPT                         | power-off bravo            | the wrong host
        fence = SCRIPT                         | power-off $LOCKSTEP_MEMBER | absent.sock
        fence = 'sudo -E SCRIPT'               | power-off $LOCKSTEP_MEMBER | absent.sock
        fence = 'power-off "$LOCKSTEP_MEMBER"' | exit                       | absent.sock
        fence = wrapper # LOCKSTEP_MEMBER      | exit                       | absent.sock
        on-promote = SCRIPT                    | exit                       | absent.sock
        """)
    void a_pair_whose_fence_command_names_a_fixed_host_gets_no_third_member(String line, String text, String expected)
            throws IOException {
        Path script = Files.writeString(directory.resolve("fence-peer"), text);
        Path config = Files.writeString(
                directory.resolve("vm1.pair"),
                "monitor = unix:%s\n%s\n"
                        .formatted(directory.resolve("absent.sock"), line.replace("SCRIPT", script.toString())));

        String error = Tool.run("colo", "member", "add", "--config", config.toString(), "charlie")
                .errors();

        assertTrue(error.contains(expected), error);
    }
}
