package dev.lockstep.cli.qmp;

import static java.util.stream.Collectors.partitioningBy;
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
import dev.lockstep.qmp.CommandType;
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
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Function;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Checks that `docs/qmp.md` matches the commands of the daemon, the pair, the cluster, the hub and the agent. Run it
/// with `-Dlockstep.write=true` to regenerate the page.
class QmpDocumentTest {
    private static final Path DOCUMENT =
            Path.of("..", "docs", "qmp.md").toAbsolutePath().normalize();

    /// The commands whose reply other commands of their server share, and with which it is described.
    private static final List<String> OWNERS_OF_REPLIES = List.of(
            "vm-status",
            "volume-status",
            "guest-start",
            "snapshot-list",
            "cluster-drive-add",
            "cluster-etcd-members",
            "cluster-rotate-key");

    /// The commands that only Lockstep's own processes send to each other.
    private static final Pattern INTERNAL = Pattern.compile("x-host-.*|poll-volumes|vm-discard-standby|vm-set-power");

    /// The meanings of arguments that the introduction of their section gives, or that only repeat the argument's name.
    private static final Set<String> COMMON_MEANINGS = Set.of(
            "The job ID. The job remains until `job-dismiss`.",
            "The quorum.",
            "The volume's name.",
            "The volume.",
            "The guest's name.",
            "The guest.",
            "The host's name.",
            "The name of the libvirt domain.",
            "The snapshot, as VOLUME@NAME.",
            "The name is GUEST@NAME.",
            "The host's name; by default, this host.",
            "How many seconds to wait for the result; 0 returns once the request is stored. Default: 0.",
            "The name of the machine.",
            "The name of a machine. Default: all machines.");

    private final StringBuilder document = new StringBuilder("""
        # QMP commands

        This page lists the monitor commands of the [daemon](#daemon), a [directory's server](#directory-and-overlays), a [pair's node](#pair), a [virtual machine](#virtual-machine), a [cluster's host](#cluster),
        the [hub](#hub) and the [agent](#agent). `QmpDocumentTest` generates it, without the commands that only Lockstep's servers send to each other. [monitoring.md](monitoring.md#events) lists the events.

        A command succeeds with `{"return": REPLY}`, or fails with `{"error": {"class": ..., "desc": ...}}`. One of Lockstep's own commands returns `{}` unless its reply is described. Later releases may add members to a reply.
        A type in brackets is a list. An optional `bool` is false by default, unless its command states otherwise, or changes only the settings that it is given.
        """);

    /// The command with which each argument that is an object has been described.
    private final Map<List<Field>, String> describedObjects = new HashMap<>();

    @Test
    void the_document_agrees_with_the_commands(@TempDir Path directory) throws Exception {
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system())) {
            List<CommandType> common = monitor.commands();
            try (Daemon _ = new Daemon(monitor)) {
                Map<String, String> replies =
                        QmpReplies.ofDaemon(monitor, directory.resolve("nbd").toString());
                Map<Boolean, List<CommandType>> inQemu =
                        monitor.commands().stream().collect(partitioningBy(QemuCommands::includes));
                document.append("""

                        ## Daemon

                        [daemon.md](daemon.md) shows how to use these commands.

                        ### QEMU's commands

                        These commands have the types, defaults and replies of the
                        [QEMU Storage Daemon QMP Reference Manual](https://www.qemu.org/docs/master/interop/qemu-storage-daemon-qmp-ref.html), or, if
                        only the emulator has them, of the [QEMU QMP Reference Manual](https://www.qemu.org/docs/master/interop/qemu-qmp-ref.html).
                        Required arguments are bold, the members of an object are in parentheses, and `...` stands for the options of a driver or a type. An object `options` takes those too.

                        """).append(QemuCommands.describe(inQemu.getOrDefault(true, List.of())));
                section(
                        "Daemon: Lockstep's own commands",
                        "QEMU lacks these commands. In those of a quorum, `node-name` is the quorum, and the job `job-id` remains until `job-dismiss`.",
                        inQemu.getOrDefault(false, List.of()),
                        name -> replies.getOrDefault(name, ""));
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
            section("Cluster", """
                    Each host of a [cluster](cluster.md) accepts these commands on its monitor and, apart from `query-volumes`, on its control socket.
                    A client of the monitor that passes `"volume": NAME` to `qmp_capabilities` has the commands of that volume's [node](#pair) instead.

                    Unless a command describes them, these arguments mean:

                    - `name` is the host, the volume or the guest on which the command acts. A guest has the name of its libvirt domain.
                    - The `name` of a snapshot is `VOLUME@NAME`, or `GUEST@NAME` if `guest` is true.
                    - `host` is by default the host that receives the command.
                    - `timeout` is the number of seconds to wait for the result. With the default 0, the command returns once the request is stored.\
                    """, without(common, service.nodes().monitor().commands()), QmpReplies.ofCluster()::get);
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
                    "The [hub](hub.md) accepts these commands. Where `machine` is optional, the default is all machines.",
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
        Map<String, String> ownerOfReply = new HashMap<>();
        OWNERS_OF_REPLIES.forEach(name -> ownerOfReply.put(replies.apply(name), name));
        for (CommandType command : commands) {
            String name = command.name();
            if (INTERNAL.matcher(name).matches()) {
                continue;
            }
            document.append("\n### ").append(name).append('\n');
            paragraph(QemuCommands.ONLY_IN_LOCKSTEP.matcher(command.summary()).replaceAll(""));
            List<Field> arguments = command.arguments().members().stream()
                    .map(member -> argument(name, Field.of(member)))
                    .toList();
            paragraph(arguments.isEmpty() ? "" : Field.describe("Arguments:", arguments));
            String reply = Objects.requireNonNull(replies.apply(name), "add to QmpReplies: " + name);
            String owner = reply.isEmpty() ? name : ownerOfReply.getOrDefault(reply, name);
            paragraph(owner.equals(name) ? reply : "Reply: as for %s.".formatted(link(owner)));
        }
    }

    /// Returns an argument without what the page states elsewhere.
    private Field argument(String command, Field declared) {
        String first = declared.members().isEmpty() ? null : describedObjects.putIfAbsent(declared.members(), command);
        if (first != null) {
            return new Field(declared.name(), declared.type(), "As for %s.".formatted(link(first)), List.of());
        }
        String meaning = declared.meaning().replace(" Default: false.", "");
        return declared.withMeaning(COMMON_MEANINGS.contains(meaning) ? "" : meaning);
    }

    private void paragraph(String text) {
        if (!text.isEmpty()) {
            document.append('\n').append(text.stripTrailing()).append('\n');
        }
    }

    private static String link(String command) {
        return "[`%s`](#%s)".formatted(command, command);
    }
}
