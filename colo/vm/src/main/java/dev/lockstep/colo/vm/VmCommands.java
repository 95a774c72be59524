package dev.lockstep.colo.vm;

import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import java.util.List;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// The QMP commands that a supervisor adds to the monitor of its node.
///
/// @param supervisor is called only when a command runs
public record VmCommands(Supplier<Supervisor> supervisor) {
    private record Failover(
            @Argument(value = "Promote the node even if data may be lost.", otherwise = "false")
            boolean force) {}

    private record Stop(
            @Argument(value = "Kill the guest at once.", otherwise = "false")
            boolean force) {}

    private record Power(
            @Argument("Whether to boot the guest after a promotion.")
            boolean on) {}

    /// The reply to `vm-stop`.
    ///
    /// @param killed whether the guest was killed, because it did not shut down or `force` was given
    public record Stopped(boolean killed) {}

    /// The reply to `vm-discard-standby`.
    ///
    /// @param unsupported why this host cannot run a standby guest; null if it can
    public record Discarded(@Nullable String unsupported) {}

    /// Returns the commands.
    public List<Command<?>> commands() {
        return List.of(
                Command.query(
                        PeerSupervisor.STATUS,
                        "Returns the guest's status, as `lockstep vm status --json` prints it.",
                        _ -> status()),
                new Command<>(
                        "vm-failover",
                        "Promotes the secondary, and returns the status when the guest runs there.",
                        Failover.class,
                        given -> {
                            supervisor.get().failover(given.force());
                            return status();
                        }),
                Command.action(
                        "vm-switchover",
                        "Moves a protected guest to the peer, and returns when it runs there.",
                        Command.Nothing.class,
                        _ -> supervisor.get().switchover()),
                Command.action(
                        "vm-start",
                        "Boots a guest that is powered off.",
                        Command.Nothing.class,
                        _ -> supervisor.get().powerOn()),
                new Command<>(
                        "vm-stop",
                        "Powers the guest off, and returns when it has ended.",
                        Stop.class,
                        given -> Json.of(new Stopped(supervisor.get().powerOff(given.force())))),
                Command.action(
                        "vm-protect",
                        "Protects the guest now, and returns when it is protected.",
                        Command.Nothing.class,
                        _ -> supervisor.get().protect()),
                Command.action(
                        "vm-unprotect",
                        "Runs the guest without checkpoints until `vm-protect`. Its disks stay replicated.",
                        Command.Nothing.class,
                        _ -> supervisor.get().unprotect()),
                Command.query(
                        PeerSupervisor.DISCARD,
                        "Between nodes: ends the standby guest.",
                        _ -> Json.of(
                                new Discarded(supervisor.get().discardStandby().orElse(null)))),
                Command.action(
                        PeerSupervisor.POWER,
                        "Between nodes: reports whether the guest is powered on.",
                        Power.class,
                        given -> supervisor.get().setPower(given.on())));
    }

    private JsonNode status() {
        return Json.of(supervisor.get().status());
    }
}
