package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertNotNull;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;

/// A fresh Debian 13 without Java, under its own systemd: `it/rigs/host`.
final class Host implements AutoCloseable {
    private final Process rig;
    private final String systemd;

    /// Boots the host.
    ///
    /// @param directory an empty directory for its files
    Host(Path directory) throws IOException {
        Path log = directory.resolve("log");
        rig = new ProcessBuilder(Debian13.RIGS.resolve("host").toString(), directory.toString())
                .redirectError(log.toFile())
                .start();
        systemd = rig.inputReader().readLine();
        assertNotNull(systemd, Files.readString(log));
        run("systemctl is-system-running --wait || :");
    }

    /// Returns the path of one of the system's files or sockets as seen from outside.
    Path file(String path) {
        return Path.of("/proc", systemd, "root", path);
    }

    /// Runs commands in root's home, all of which must succeed, and returns their output.
    String run(String commands) {
        String enter = "nsenter -a -r -w -t %s env -i -C /root LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin".formatted(systemd);
        ProcessBuilder shell =
                new ProcessBuilder("sh", "-c", "exec " + enter + " bash -euo pipefail -c \"$0\" </dev/null", commands);
        return Peer.run(shell, Duration.ofMinutes(3)).expectSuccess().output().strip();
    }

    /// Repeats the commands until they succeed. On a timeout the failure includes the services' logs.
    void eventually(String commands) {
        await().atMost(Duration.ofMinutes(1))
                .pollInterval(Duration.ofMillis(500))
                .untilAsserted(() -> run(commands + " || { journalctl -n 40 -u 'lockstep@*'; false; }"));
    }

    @Override
    public void close() throws IOException {
        rig.getOutputStream().close();
        await().atMost(Duration.ofMinutes(1)).until(() -> !rig.isAlive());
    }
}
