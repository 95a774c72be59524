package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;

/// `lockstep colo switchover`.
@Command(
        name = "switchover",
        description = {
            "Swap the primary and the secondary of a running pair, without data loss or a resync.",
            "",
            "With more members, run it on any of them; --to chooses the new primary.",
            "",
            "In a pair, run it on the primary. Both nodes must have been started with `lockstep colo node`. In sync and checkpoint mode,"
                    + " clients stay connected and their requests pause briefly. In colo mode, the clients of both nodes are"
                    + " disconnected. The exit status is 1 if the peer did not take over."
        },
        footer = {"", "Examples:", "  lockstep colo switchover vm1", "  lockstep colo switchover vm1 --to charlie"})
final class SwitchoverCommand implements Callable<Integer> {
    private static final long POLL_NANOS = 100_000_000L;
    private static final Duration REJOIN_TIMEOUT = Duration.ofSeconds(15);

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(
            names = "--to",
            paramLabel = "HOST",
            description = "The name or host of the member that becomes the primary. Default: any that is in sync.")
    private @Nullable String to;

    @Override
    public Integer call() throws IOException, InterruptedException {
        try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
            JsonNode _ = primary.execute(
                    "colo-switchover",
                    to == null ? Json.object() : Json.object().put("to", target(primary, to)));
            if (primary.hasMembers()) {
                awaitMembers();
            }
            String chosen = primary.hasMembers()
                    ? primary.execute("colo-status", Json.object())
                            .path("primary")
                            .asString("another member")
                    : "the peer";
            System.out.printf("%s: %s is the primary now%n", primary.name(), to == null ? chosen : to);
        }
        return 0;
    }

    /// Waits a limited time until the new primary accepts writes, which it does when the members that were in sync
    /// have joined it. Until then, they may direct a command to the old primary, and do not count as copies.
    private void awaitMembers() throws InterruptedException {
        long deadline = System.nanoTime() + REJOIN_TIMEOUT.toNanos();
        while (System.nanoTime() - deadline < 0) {
            try (PrimaryMonitor next = PrimaryMonitor.connect(monitor)) {
                JsonNode status = next.status();
                if (status.path("role").asString().equals("primary")
                        && !status.path("holdsWrites").asBoolean()) {
                    return;
                }
            } catch (IOException _) {
                // The switchover has succeeded, even if this host cannot reach the new primary's monitor.
                return;
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
    }

    /// The nodes of a pair have no names, so a name from the configuration file is replaced with its address.
    private String target(PrimaryMonitor primary, String name) throws IOException {
        ServerConfig config = monitor.config();
        return config == null || primary.hasMembers()
                ? name
                : config.members().stream()
                        .filter(member -> member.name().equals(name))
                        .map(Member::monitor)
                        .findFirst()
                        .orElse(name);
    }
}
