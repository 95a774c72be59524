package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.awaitility.core.ConditionTimeoutException;

/// One of several [Hosts].
public record Host(Hosts hosts, String name) {
    public static final Duration TIMEOUT = Duration.ofMinutes(5);

    private static final String BOOT_ID = "cat /proc/sys/kernel/random/boot_id";

    /// Prints what systemd is waiting for, the guests' states, the load, and the end of the journal. Each part is
    /// tried, since a host may be shutting down.
    private static final String DIAGNOSIS = """
        set +e
        timeout 10 systemctl is-system-running
        timeout 10 systemctl list-jobs --no-legend | grep running | tr -s ' '
        pgrep -a 'virsh|libvirt|qemu|java|etcd' | cut -c-80
        timeout 10 virsh -q domstats --state --cpu-total | xargs
        grep some /proc/pressure/{cpu,io} | cut -d' ' -f1,3
        journalctl -q -n 2000 -o short --no-hostname | uniq -f 3 | tail -n 25 | cut -c8-200""";

    /// Returns the path of one of the host's files or sockets as seen from outside.
    public Path file(String path) throws IOException {
        String systemd = Files.readString(hosts.directory().resolve("hosts/" + name + "/pid"));
        return Path.of("/proc", systemd.strip(), "root", path);
    }

    /// Runs commands in root's home until one of them fails.
    public Peer.Result attempt(String commands) {
        return hosts.rig("run", name, commands);
    }

    /// Runs commands in root's home, all of which must succeed, and returns their output.
    public String run(String commands) {
        return attempt(commands).expectSuccess().output().strip();
    }

    /// Repeats the commands until they succeed, and returns their output.
    public String eventually(String commands) {
        return eventually(commands, "");
    }

    /// A time-out has the context and the host's state in its message, on one line, which is what a build's summary
    /// shows.
    private String eventually(String commands, String context) {
        try {
            return await().atMost(TIMEOUT)
                    .pollDelay(Duration.ZERO)
                    .pollInterval((polls, _) -> Duration.ofMillis(Math.min(400L * polls, 3000)))
                    .until(() -> attempt(commands), result -> result.exit() == 0)
                    .output()
                    .strip();
        } catch (ConditionTimeoutException e) {
            Peer.Result state = attempt(DIAGNOSIS);
            String message =
                    String.join("\n", context + name + " is " + state.output() + state.errors(), e.getMessage());
            throw new AssertionError(message.replaceAll("\n+", " | "), e);
        }
    }

    public void awaitBoot() {
        eventually("[[ $(systemctl is-system-running --wait) =~ running|degraded ]]");
    }

    /// Begins an orderly reboot, and returns what waits for its end.
    public Runnable reboot() {
        String before = run(BOOT_ID);
        // The reboot may kill this command.
        Peer.Result request = attempt("systemctl reboot");
        return () -> {
            eventually("test $(%s) != %s".formatted(BOOT_ID, before), "no reboot after " + request + "\n");
            awaitBoot();
        };
    }

    /// Connects the host to the network, or disconnects it.
    public void setConnected(boolean connected) {
        hosts.rig("link", name, connected ? "up" : "down").expectSuccess();
    }

    public void cutPower() {
        hosts.rig("off", name).expectSuccess();
    }

    public void powerOn() {
        hosts.rig("on", name).expectSuccess();
        awaitBoot();
    }
}
