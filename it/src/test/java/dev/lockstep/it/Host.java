package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;

/// One of several [Hosts].
record Host(Hosts hosts, String name) {
    static final Duration TIMEOUT = Duration.ofMinutes(3);

    private static final String BOOT_ID = "cat /proc/sys/kernel/random/boot_id";

    /// Returns the path of one of the host's files or sockets as seen from outside.
    Path file(String path) throws IOException {
        String systemd = Files.readString(hosts.directory().resolve("hosts/" + name + "/pid"));
        return Path.of("/proc", systemd.strip(), "root", path);
    }

    /// Runs commands in root's home until one of them fails.
    Peer.Result attempt(String commands) {
        return hosts.rig("run", name, commands);
    }

    /// Runs commands in root's home, all of which must succeed, and returns their output.
    String run(String commands) {
        return attempt(commands).expectSuccess().output().strip();
    }

    /// Repeats the commands until they succeed, and returns their output.
    String eventually(String commands) {
        return await().atMost(TIMEOUT)
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(400))
                .until(() -> attempt(commands), result -> result.exit() == 0)
                .output()
                .strip();
    }

    void awaitBoot() {
        eventually("[[ $(systemctl is-system-running --wait) =~ running|degraded ]]");
    }

    /// Begins an orderly reboot, and returns what waits for its end.
    Runnable reboot() {
        String before = run(BOOT_ID);
        // The reboot may kill this command.
        Peer.Result _ = attempt("systemctl reboot");
        return () -> {
            eventually("test $(%s) != %s".formatted(BOOT_ID, before));
            awaitBoot();
        };
    }

    /// Connects the host to the network, or disconnects it.
    void setConnected(boolean connected) {
        hosts.rig("link", name, connected ? "up" : "down").expectSuccess();
    }

    void cutPower() {
        hosts.rig("off", name).expectSuccess();
    }

    void powerOn() {
        hosts.rig("on", name).expectSuccess();
        awaitBoot();
    }
}
