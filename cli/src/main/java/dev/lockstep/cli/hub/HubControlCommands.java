package dev.lockstep.cli.hub;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The control commands of a running hub. Each sends one QMP command.
final class HubControlCommands {
    private HubControlCommands() {}

    /// A command that connects to the hub's monitor.
    abstract static class ControlCommand implements Callable<Integer>, QmpClient.Listener {
        @Mixin
        private HubClientOptions monitor = new HubClientOptions();

        /// Sends the command and prints the result.
        abstract void run() throws IOException, InterruptedException;

        JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
            try (QmpClient client = monitor.connect(HubClientOptions.CONNECT_TIMEOUT, this)) {
                return client.execute(command, arguments, HubClientOptions.ANSWER_TIMEOUT);
            }
        }

        @Override
        public final Integer call() throws IOException, InterruptedException {
            run();
            return 0;
        }
    }

    /// A command for one machine.
    abstract static class MachineCommand extends ControlCommand {
        @Parameters(index = "0", paramLabel = "MACHINE", description = "The name of the machine.")
        @SuppressWarnings("NullAway.Init")
        private String machine;

        ObjectNode machine() {
            return Json.object().put("machine", machine);
        }
    }

    /// A command for one recovery point of a machine.
    abstract static class PointCommand extends MachineCommand {
        @Option(
                names = "--at",
                paramLabel = "TIME",
                description = "The recovery point: 14:03:20, 2026-12-20T14:03:20 or a name. Default: the newest.")
        private @Nullable String at;

        ObjectNode point() {
            return at == null ? machine() : machine().put("at", at);
        }

        static void print(JsonNode answer) {
            if (answer.has("point")) {
                System.out.println(
                        "recovery point: " + answer.path("point").path("time").asString());
            }
            for (JsonNode disk : answer.path("disks")) {
                NbdUri uri = NbdUri.parse(disk.asString());
                System.out.println(new NbdUri(Reachable.from(uri.address()), uri.export(), uri.tls()).format());
            }
        }
    }

    @Command(
            name = "status",
            footer = {"", "Example:", "  lockstep hub status --json | jq -r .[].state"},
            description = {
                "Show the state, replication lag and recommended action for each machine.",
                "",
                "--json prints a list of objects with name, state (empty, synchronising, protected, behind, "
                        + "paused, testing, recovered, returning or failed), lagSeconds, waitingBytes, staleBytes, "
                        + "oldest, newest, moments (the number of recovery points), volumes, journalBytes, "
                        + "pointsDeletedEarly, keptPoints, damagedFiles, uncheckedBytes and agentsAwaitingConsent."
            })
    static final class Status extends ControlCommand {
        @Option(names = "--json", description = "Print JSON.")
        private boolean json;

        @Parameters(arity = "0..1", paramLabel = "MACHINE", description = "Show only this machine.")
        private @Nullable String machine;

        @Override
        void run() throws IOException, InterruptedException {
            ObjectNode which = Json.object();
            JsonNode all = execute("hub-status", machine == null ? which : which.put("machine", machine));
            if (json) {
                System.out.println(Json.text(all));
            } else if (all.isEmpty()) {
                System.out.println("no agent has connected yet. See: lockstep agent --help");
            } else {
                all.forEach(each -> System.out.print(HubReport.of(each)));
            }
        }
    }

    @Command(
            name = "points",
            footer = {"", "Example:", "  lockstep hub points vm1"},
            description = "List a machine's recovery points, oldest first.")
    static final class Points extends MachineCommand {
        @Option(names = "--json", description = "Print JSON.")
        private boolean json;

        @Override
        void run() throws IOException, InterruptedException {
            JsonNode all = execute("hub-points", machine());
            if (!json) {
                all.forEach(point -> ((ObjectNode) point).retain("time", "name", "quiesced"));
            }
            System.out.println(json ? Json.text(all) : AnswerTable.of(all));
        }
    }

    @Command(
            name = "mark",
            footer = {"", "Example:", "  lockstep hub mark vm1 before-upgrade"},
            description = "Create a named recovery point. It is kept for the whole retention period, and its name can "
                    + "be used in place of a time.")
    static final class Mark extends MachineCommand {
        @Option(
                names = "--quiesce",
                description = "Freeze the guest's file systems first. The agent needs --freeze-hook for this.")
        private boolean quiesce;

        @Parameters(index = "1", paramLabel = "NAME", description = "The name of the recovery point.")
        @SuppressWarnings("NullAway.Init")
        private String name;

        @Override
        void run() throws IOException, InterruptedException {
            JsonNode point = execute("hub-mark", machine().put("name", name).put("quiesce", quiesce));
            String how = point.path("quiesced").asBoolean() ? ", quiesced" : "";
            System.out.printf("%s is %s%s%n", name, point.path("time").asString(), how);
        }
    }

    @Command(
            name = "test",
            footer = {"", "Example:", "  lockstep hub test vm1 --at 14:03:20"},
            description = {
                "Test a recovery: serve writable disks based on a recovery point.",
                "",
                "The command prints an NBD URI for each disk. With TLS, it names the hub's key file or certificates. Replication "
                        + "continues during the test. --end discards everything written to the test disks."
            })
    static final class Test extends PointCommand {
        @Option(names = "--end", description = "End the test and discard its writes.")
        private boolean end;

        @Override
        void run() throws IOException, InterruptedException {
            JsonNode answer = execute("hub-test", point().put("end", end));
            if (!answer.path("ended").asBoolean(true)) {
                System.err.println("lockstep hub test: no recovery test was running");
            }
            print(answer);
        }
    }

    @Command(
            name = "accept",
            footer = {"", "Example:", "  lockstep hub accept vm1 5e1f09c2"},
            description = {
                "Accept an agent that lacks the machine's current token: its disks are new, outdated, or were moved without their .repagent files.",
                "",
                "The agent's disks then overwrite the replica, and the hub keeps the last recovery point before that. If the machine has been failed over to the hub, "
                        + "the failback overwrites the agent's disks instead, which must be blank or the machine's own."
            })
    static final class Accept extends MachineCommand {
        @Parameters(index = "1", paramLabel = "AGENT", description = "The ID from `hub status` or the agent's log.")
        private String agent = "";

        @Option(
                names = "--force",
                description = "Let a failback erase disks with unknown data. Without a failover, let the last recovery "
                        + "point count towards --space like any other.")
        private boolean force;

        @Override
        void run() throws IOException, InterruptedException {
            var arguments = machine().put("agent", agent);
            JsonNode _ = execute("hub-accept", force ? arguments.put("force", true) : arguments);
        }
    }

    @Command(
            name = "failback",
            footer = {"", "Example:", "  lockstep hub failback vm1"},
            description = {
                "Fail back: copy the disks of a recovered machine to its source host while the guest keeps running.",
                "",
                "This overwrites the disks on the source host. If they have writes that never reached the hub, the hub first keeps them as a recovery point, which `hub status` names. Start the agent there; it blocks access to "
                        + "them until the failback completes. When `hub status` shows that little is left, stop the "
                        + "guests on both hosts. After the disks have been unused for 5 seconds, the agent serves them and "
                        + "replication resumes."
            })
    static final class Failback extends MachineCommand {
        @Option(
                names = "--force",
                description =
                        "Skip the checks of free space and growth. A hub without space then has no copy of the writes "
                                + "since the failover until the machine is protected again.")
        private boolean force;

        @Option(
                names = "--zero-damaged",
                description =
                        "Replace the blocks that `hub status` reports as damaged with zeroes. Their data is lost.")
        private boolean zeroDamaged;

        @Option(
                names = "--discard-unreplicated",
                description = "Erase the writes on the source host that never reached the hub, without keeping them.")
        private boolean discardUnreplicated;

        @Override
        void run() throws IOException, InterruptedException {
            var arguments = force ? machine().put("force", true) : machine();
            if (discardUnreplicated) {
                arguments.put("discard-unreplicated", true);
            }
            JsonNode _ = execute("hub-return", zeroDamaged ? arguments.put("zero-damaged", true) : arguments);
        }
    }

    @Command(
            name = "failover",
            footer = {"", "Example:", "  lockstep hub failover vm1 --at before-upgrade"},
            description = {
                "Fail over to the hub: serve writable disks based on a recovery point.",
                "",
                "The command prints an NBD URI for each disk. With TLS, it names the hub's key file or certificates.",
                "",
                "Without --at, it waits for all writes of a reachable agent. An interrupt cancels the failover.",
                "",
                "First make sure that the guest on the source host is stopped or isolated. The hub rejects that"
                        + " host's agent from now on, and an agent that reaches the hub then rejects writes."
            })
    static final class Failover extends PointCommand {
        @Option(
                names = "--force",
                description = "Give up writes: those that the agent has not sent yet or, if the machine "
                        + "has already been recovered, all that its guest has written on the hub.")
        private boolean force;

        @Override
        public void event(Event event) {
            JsonNode data = event.data();
            if (event.name().equals("HUB_FAILOVER_PROGRESS")
                    && data.path("machine").equals(machine().path("machine"))) {
                System.err.printf(
                        "waiting for the agent's writes: %s received, %s out of sync%n",
                        Sizes.human(data.path("receivedBytes").asLong()),
                        Sizes.human(data.path("staleBytes").asLong()));
            }
        }

        @Override
        void run() throws IOException, InterruptedException {
            JsonNode answer = execute("hub-recover", force ? point().put("force", true) : point());
            print(answer);
            if (!answer.path("complete").asBoolean(true)) {
                System.err.printf(
                        "warning: the recovered data is %d s old. Any later writes on the source host are missing%n",
                        answer.path("ageSeconds").asLong());
            }
        }
    }
}
