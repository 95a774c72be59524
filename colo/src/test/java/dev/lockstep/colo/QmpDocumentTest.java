package dev.lockstep.colo;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.vm.Supervisor;
import dev.lockstep.colo.vm.VmCommands;
import dev.lockstep.control.Daemon;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.CommandType;
import dev.lockstep.qmp.Parameter;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.agent.Agent;
import dev.lockstep.repagent.agent.AgentMonitor;
import dev.lockstep.repagent.agent.AgentOptions;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Checks that `docs/qmp.md` matches the commands of the daemon, the pair, the hub and the agent. Run it
/// with `-Dlockstep.write=true` to regenerate the page.
class QmpDocumentTest {
    private static final Path DOCUMENT =
            Path.of("..", "docs", "qmp.md").toAbsolutePath().normalize();

    @Test
    void the_document_agrees_with_the_commands(@TempDir Path directory) throws IOException {
        StringBuilder document = new StringBuilder("""
            # QMP commands

            This page lists the monitor commands of the [daemon](#daemon), a [pair's node](#pair), a [virtual machine](#virtual-machine), the [hub](#hub) and the
            [agent](#agent). `QmpDocumentTest` generates it from their declarations. A type in brackets is a list.
            """);
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system())) {
            List<CommandType> common = monitor.commands();
            try (Daemon _ = new Daemon(monitor)) {
                section(
                        "Daemon",
                        "These commands have QEMU's names, types and defaults. [daemon.md](daemon.md) shows how to use them.",
                        monitor.commands(),
                        document);
            }
            section(
                    "Pair",
                    "A node of a [pair](replication.md) has these commands in addition to the daemon's.",
                    pairCommands(),
                    document);
            section(
                    "Virtual machine",
                    "[`lockstep vm`](ft-vm.md) has these commands in addition to those of a pair's node.",
                    vmCommands(),
                    document);
            section(
                    "Hub",
                    "The `lockstep hub` commands use these. See [hub.md](hub.md).",
                    without(common, hubCommands(directory)),
                    document);
            section(
                    "Agent",
                    "`lockstep agent --monitor ADDRESS` accepts these commands.",
                    without(common, agentCommands(directory)),
                    document);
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

    private static List<CommandType> hubCommands(Path directory) throws IOException {
        try (Hub hub = Hub.start(new HubOptions(
                directory,
                Duration.ofHours(1),
                Long.MAX_VALUE,
                new Address.Unix(directory.resolve("agents")),
                new Address.Unix(directory.resolve("exports")),
                new Address.Unix(directory.resolve("monitor")),
                PairTls.NONE))) {
            return hub.monitor().commands();
        }
    }

    private static List<CommandType> agentCommands(Path directory) {
        AgentOptions options = AgentOptions.of("vm1", new Address.Unix(directory.resolve("agents")), null, null, false);
        try (Agent agent = Agent.of(options, InstantSource.system());
                QmpServer monitor = AgentMonitor.create(agent, Map.of(), () -> {})) {
            return monitor.commands();
        }
    }

    private static List<CommandType> without(List<CommandType> common, List<CommandType> commands) {
        return commands.stream().filter(command -> !common.contains(command)).toList();
    }

    private static void section(String title, String introduction, List<CommandType> commands, StringBuilder document) {
        document.append("\n## %s\n\n%s\n".formatted(title, introduction));
        commands.forEach(command -> describe(command, document));
    }

    private static void describe(CommandType command, StringBuilder document) {
        document.append("\n### ").append(command.name()).append('\n');
        if (!command.summary().isEmpty()) {
            document.append('\n').append(command.summary()).append('\n');
        }
        if (!command.arguments().members().isEmpty()) {
            document.append("\n| argument | type | |\n|---|---|---|\n");
            rows(command.arguments(), "", document);
        }
    }

    private static void rows(Structure structure, String prefix, StringBuilder document) {
        for (Parameter member : structure.members()) {
            String name = prefix + member.name();
            document.append("| `%s`%s | %s | %s |\n"
                    .formatted(
                            name,
                            member.optional() ? ", optional" : "",
                            member.type().words().replace("|", " or "),
                            member.meaning()));
            if (member.type() instanceof Structure inner) {
                rows(inner, name + ".", document);
            } else if (member.type() instanceof ListOf(Structure inner)) {
                rows(inner, name + ".N.", document);
            }
        }
        if (structure.open()) {
            document.append("| `%s...` | | Further arguments, depending on the driver or type. |\n".formatted(prefix));
        }
    }
}
