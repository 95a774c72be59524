package dev.lockstep.cli.colo;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import dev.lockstep.cli.common.MemberArgument;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;

/// `lockstep colo member add`.
@Command(
        name = "add",
        description = {
            "Add a host that keeps a copy, and print its configuration file.",
            "",
            "The volume must be in sync mode and have an arbiter; it may be a running pair. When the new node has started,"
                    + " the primary fills its disk, if that is blank or a copy; `colo resync --force` erases any other. The other members need no restart and no change of their files.",
            "",
            "The printed file is a copy of the selected node's, with the member lines replaced. Check its paths, and"
                    + " commands that name a host. With only --monitor, just the member lines are printed."
                    + " Repeating the command is harmless."
        },
        footer = {"", "Example:", "  lockstep colo member add vm1 charlie > charlie.pair"})
final class MemberAddCommand implements Callable<Integer> {
    /// The options that the member lines replace, and those that apply to one start of one node.
    private static final Set<String> OWN_OPTIONS =
            Set.of("--listen", "--monitor", "--peer", "--peer-monitor", "--member", "--node", "--force");

    /// The variable that tells the fence command which member to power off.
    private static final String FENCED_MEMBER = "LOCKSTEP_MEMBER";

    private static final long SCRIPT_BYTES_MAX = 16 << 20;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Parameters(
            paramLabel = MemberArgument.LABEL,
            description = "The new member, as for `colo node --member`. PORT defaults to that of the primary.")
    private String member = "";

    @Override
    public Integer call() throws IOException, InterruptedException {
        ServerConfig config = monitor.config();
        List<String> lines = new ArrayList<>(config == null ? List.of() : config.linesWithout(OWN_OPTIONS));
        if (config != null && config.members().size() <= 2) {
            requireFenceForMembers(config);
        }
        try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
            JsonNode before = primary.status();
            Member added = parse(before);
            boolean isKnown = before.path("members").findValuesAsString("name").contains(added.name());
            JsonNode _ = primary.execute("colo-member-add", Json.of(added));
            lines.addFirst("# Options of `lockstep colo node` on %s.".formatted(added.name()));
            lines.add("node = " + added.name());
            for (JsonNode each : primary.execute("colo-status", Json.object()).path("members")) {
                Member listed = new Member(
                        each.path("name").asString(),
                        each.path("listen").asString(),
                        each.path("address").asString());
                lines.add(ServiceFiles.line("member", MemberArgument.format(listed)));
            }
            lines.forEach(System.out::println);
            System.err.printf(
                    isKnown
                            ? "%s: %s is a member, and its address is recorded. Run its node with this configuration.%n"
                            : "%s: %s is a member. Give it this configuration, the key and a blank disk of at least the same size, and start its node.%n",
                    primary.name(),
                    added.name());
        }
        return 0;
    }

    /// Fails if a pair's fence command cannot tell which host to power off, because neither it nor a file that it names
    /// mentions the variable. The lines are read unexpanded, since only the node has their environment.
    private static void requireFenceForMembers(ServerConfig config) throws IOException {
        List<String> fences = new ArrayList<>(config.linesWithout(Set.of()));
        fences.removeAll(config.linesWithout(Set.of("--fence")));
        for (String fence : fences) {
            if (!fence.contains(FENCED_MEMBER)
                    && Stream.of(fence.split("[\\s='\";]+")).noneMatch(MemberAddCommand::mentionsFencedMember)) {
                throw new IOException(("cannot add a member: the fence command in %s does not mention %s, so a failover"
                                + " could power off the wrong host. On every node, make it or its script power off the"
                                + " member that this variable names. Restart a node whose fence line has changed. If a"
                                + " program that it calls does so already, append `# %2$s` to the line instead")
                        .formatted(config, FENCED_MEMBER));
            }
        }
    }

    private static boolean mentionsFencedMember(String word) {
        Path script = Path.of(word);
        try {
            return Files.isRegularFile(script)
                    && Files.size(script) <= SCRIPT_BYTES_MAX
                    && Files.readString(script, ISO_8859_1).contains(FENCED_MEMBER);
        } catch (IOException _) {
            return false;
        }
    }

    private Member parse(JsonNode status) {
        int port = status.path("listen").isString()
                        && NbdUri.parse(status.path("listen").asString()).address() instanceof Address.Tcp tcp
                ? tcp.port()
                : MemberArgument.DEFAULT_PORT;
        return UsageError.checked(() -> MemberArgument.parse(member, port));
    }
}
