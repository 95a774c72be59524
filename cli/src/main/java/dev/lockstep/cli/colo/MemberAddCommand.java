package dev.lockstep.cli.colo;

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
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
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

    private Member parse(JsonNode status) {
        int port = status.path("listen").isString()
                        && NbdUri.parse(status.path("listen").asString()).address() instanceof Address.Tcp tcp
                ? tcp.port()
                : MemberArgument.DEFAULT_PORT;
        return UsageError.checked(() -> MemberArgument.parse(member, port));
    }
}
