package dev.lockstep.cli.qmp;

import static java.util.stream.Collectors.joining;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Ports;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.guest.libvirt.GuestHelper;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.service.Environment;
import dev.lockstep.colo.PairCommands;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.vm.Supervisor;
import dev.lockstep.colo.vm.VmCommands;
import dev.lockstep.control.Daemon;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.ondemand.HoldCommand;
import dev.lockstep.control.ondemand.OnDemandExports;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.CommandType;
import dev.lockstep.qmp.Parameter;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.agent.Agent;
import dev.lockstep.repagent.agent.AgentMonitor;
import dev.lockstep.repagent.agent.AgentOptions;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Checks that `docs/qmp.md` matches the commands of the daemon, the pair, the cluster, the hub and the agent. Run it
/// with `-Dlockstep.write=true` to regenerate the page.
class QmpDocumentTest {
    private static final Path DOCUMENT =
            Path.of("..", "docs", "qmp.md").toAbsolutePath().normalize();

    /// The fewest arguments that are described by a reference to an earlier command.
    private static final int SHARED_ARGUMENTS_MIN = 3;

    private final StringBuilder document = new StringBuilder("""
        # QMP commands

        This page lists the monitor commands of the [daemon](#daemon), a [directory's server](#directory-and-overlays), a [pair's node](#pair), a [virtual machine](#virtual-machine), a [cluster's host](#cluster),
        the [hub](#hub) and the [agent](#agent). `QmpDocumentTest` generates it from their declarations and their replies. [monitoring.md](monitoring.md#events) lists the events.

        A type in brackets is a list. A command succeeds with `{"return": REPLY}`, or fails with `{"error": {"class": ..., "desc": ...}}`. One of Lockstep's own commands
        returns `{}` unless its reply is described. Later releases may add members to a reply.
        """);

    @Test
    void the_document_agrees_with_the_commands(@TempDir Path directory) throws Exception {
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system())) {
            List<CommandType> common = monitor.commands();
            try (Daemon _ = new Daemon(monitor)) {
                Map<String, String> replies =
                        QmpReplies.ofDaemon(monitor, directory.resolve("nbd").toString());
                section("Daemon", """
                        These commands have QEMU's names, types and defaults. Unless a reply is described here, it is the one in the
                        [QEMU Storage Daemon QMP Reference Manual](https://www.qemu.org/docs/master/interop/qemu-storage-daemon-qmp-ref.html), or for
                        commands that only the emulator has, in the [QEMU QMP Reference Manual](https://www.qemu.org/docs/master/interop/qemu-qmp-ref.html).
                        [daemon.md](daemon.md) shows how to use them.\
                        """, monitor.commands(), name -> replies.getOrDefault(name, ""));
            }
            section(
                    "Directory and overlays",
                    "`lockstep nbd` with [a directory or private overlays](many-clients.md) has this command in addition to the daemon's.",
                    types(List.of(HoldCommand.of(Optional.<OnDemandExports>empty()::orElseThrow, ""))),
                    _ -> "");
            section(
                    "Pair",
                    "A node of a [pair](replication.md) has these commands in addition to the daemon's.",
                    pairCommands(),
                    QmpReplies.ofPair()::get);
            section(
                    "Virtual machine",
                    "[`lockstep vm`](ft-vm.md) has these commands in addition to those of a pair's node.",
                    vmCommands(),
                    QmpReplies.ofVm()::get);
            cluster(directory, common);
            hubAndAgent(directory, common);
        }
        if (Boolean.getBoolean("lockstep.write")) {
            Files.writeString(DOCUMENT, document);
        }
        assertEquals(Files.readString(DOCUMENT), document.toString());
    }

    private static List<CommandType> pairCommands() {
        return types(new PairCommands(Optional.<Side>empty()::orElseThrow).commands());
    }

    private static List<CommandType> vmCommands() {
        return types(new VmCommands(Optional.<Supervisor>empty()::orElseThrow).commands());
    }

    private static List<CommandType> types(List<Command<?>> commands) {
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system())) {
            List<CommandType> common = monitor.commands();
            commands.forEach(command -> command.register(monitor));
            return without(common, monitor.commands());
        }
    }

    private void cluster(Path directory, List<CommandType> common) throws Exception {
        HostConfig config = new HostConfig(
                "alpha",
                "",
                directory.resolve("pool"),
                0,
                new Address.Unix(directory.resolve("volumes")),
                new Address.Tcp("127.0.0.1", Ports.free()),
                new Address.Tcp("127.0.0.1", Ports.free()),
                List.of(),
                null,
                ArbiterOptions.parse("etcd://127.0.0.1:" + Ports.free(), null, null, null),
                PairTls.NONE,
                false,
                "key",
                Duration.ofMinutes(1),
                Duration.ofMinutes(1),
                null);
        ClusterSetup.prepare(config);
        GuestHelper absent = new GuestHelper(directory.resolve("no-libvirt"), config.toRecord(), config.tls());
        try (ClusterService service = ClusterService.start(config, Environment.open(config, absent))) {
            section(
                    "Cluster",
                    """
                    Each host of a [cluster](cluster.md) accepts these commands on its monitor and, apart from `poll-volumes` and `query-volumes`, on its control socket.
                    The `lockstep cluster`, `volume` and `guest` commands use them. Commands that begin with `x-host-` are internal, and are not listed.

                    A client of the monitor that passes `"volume": NAME` to `qmp_capabilities` has the commands of that volume's [node](#pair) instead.\
                    """,
                    without(common, service.nodes().monitor().commands()).stream()
                            .filter(command -> !command.name().startsWith("x-host-"))
                            .toList(),
                    QmpReplies.ofCluster()::get);
        }
    }

    private void hubAndAgent(Path directory, List<CommandType> common) throws Exception {
        Address agents = new Address.Unix(directory.resolve("agents"));
        try (Hub hub = Hub.start(
                        new HubOptions(
                                directory.resolve("replicas"),
                                Duration.ofHours(1),
                                Long.MAX_VALUE,
                                agents,
                                new Address.Unix(directory.resolve("exports")),
                                new Address.Unix(directory.resolve("monitor")),
                                PairTls.NONE,
                                Protocol.DEFAULT_MAX_LAG),
                        new Hub.OwnUserOnly(false, false));
                Agent agent = Agent.start(AgentOptions.of("vm1", agents, null, null, false), InstantSource.system());
                BlockDevice disk = agent.protect("V1", new Gate(new MemoryDevice(1 << 20)), directory.resolve("log"));
                QmpServer monitor = AgentMonitor.create(agent, Map.of("V1", new Gate(disk)), () -> {})) {
            Map<String, String> replies = QmpReplies.ofHubAndAgent(hub.monitor(), monitor);
            section(
                    "Hub",
                    "The `lockstep hub` commands use these. See [hub.md](hub.md).",
                    without(common, hub.monitor().commands()),
                    replies::get);
            section(
                    "Agent",
                    "`lockstep agent --monitor ADDRESS` accepts these commands.",
                    without(common, monitor.commands()),
                    replies::get);
        }
    }

    private static List<CommandType> without(List<CommandType> common, List<CommandType> commands) {
        return commands.stream().filter(command -> !common.contains(command)).toList();
    }

    /// @param replies returns the description of a command's reply, or null if that command was overlooked
    private void section(
            String title, String introduction, List<CommandType> commands, Function<String, @Nullable String> replies) {
        document.append("\n## %s\n\n%s\n".formatted(title, introduction));
        Map<String, String> firstWithReply = new HashMap<>();
        for (CommandType command : commands) {
            document.append("\n### ").append(command.name()).append('\n');
            if (!command.summary().isEmpty()) {
                document.append('\n').append(command.summary()).append('\n');
            }
            arguments(command, commands.subList(0, commands.indexOf(command)));
            String reply =
                    Objects.requireNonNull(replies.apply(command.name()), "add to QmpReplies: " + command.name());
            String first = firstWithReply.putIfAbsent(reply, command.name());
            if (!reply.isEmpty()) {
                document.append('\n').append(first == null ? reply : "Reply: as for %s.\n".formatted(link(first)));
            }
        }
    }

    /// Lists the arguments, apart from those that the most similar earlier command has too.
    private void arguments(CommandType command, List<CommandType> earlier) {
        Optional<CommandType> similar = earlier.stream()
                .max(Comparator.comparingInt(other -> shared(command, other).size()))
                .filter(other -> shared(command, other).size() >= SHARED_ARGUMENTS_MIN);
        List<Parameter> shared = similar.map(other -> shared(command, other)).orElse(List.of());
        String rows = command.arguments().members().stream()
                .filter(member -> !shared.contains(member))
                .map(member -> rows(member, ""))
                .collect(joining());
        if (rows.lines().count() == 1
                && similar.isEmpty()
                && !command.arguments().open()) {
            Parameter only = command.arguments().members().getFirst();
            document.append("\nArgument `%s` (%s%s): %s\n"
                    .formatted(only.name(), type(only), only.optional() ? ", optional" : "", only.meaning())
                    .replace(": \n", ".\n"));
        } else if (!rows.isEmpty()) {
            document.append("\n| argument | type | |\n|---|---|---|\n")
                    .append(rows)
                    .append(furtherArguments(command.arguments(), ""));
        }
        similar.ifPresent(other -> document.append("\nArguments as for %s: %s.\n"
                .formatted(
                        link(other.name()),
                        shared.stream().map(member -> "`" + member.name() + "`").collect(joining(", ")))));
    }

    private static List<Parameter> shared(CommandType command, CommandType other) {
        List<String> rows = other.arguments().members().stream()
                .map(member -> rows(member, ""))
                .toList();
        return command.arguments().members().stream()
                .filter(member -> rows.contains(rows(member, "")))
                .toList();
    }

    private static String type(Parameter member) {
        return member.type().words().replace("|", " or ");
    }

    private static String link(String command) {
        return "[`%s`](#%s)".formatted(command, command);
    }

    private static String rows(Parameter member, String prefix) {
        String name = prefix + member.name();
        String row = "| `%s`%s | %s | %s |\n"
                .formatted(name, member.optional() ? ", optional" : "", type(member), member.meaning());
        return switch (member.type()) {
            case Structure inner -> row + rows(inner, name + ".");
            case ListOf(Structure inner) -> row + rows(inner, name + ".N.");
            default -> row;
        };
    }

    private static String rows(Structure structure, String prefix) {
        return structure.members().stream().map(member -> rows(member, prefix)).collect(joining())
                + furtherArguments(structure, prefix);
    }

    private static String furtherArguments(Structure structure, String prefix) {
        return structure.open()
                ? "| `%s...` | | Further arguments, depending on the driver or type. |\n".formatted(prefix)
                : "";
    }
}
