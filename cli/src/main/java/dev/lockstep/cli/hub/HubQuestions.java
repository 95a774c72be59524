package dev.lockstep.cli.hub;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// The commands that ask a running hub: each is one of its monitor's.
final class HubQuestions {
    private HubQuestions() {}

    /// One of them.
    abstract static class Question implements Callable<Integer> {
        @Mixin
        private HubClientOptions monitor = new HubClientOptions();

        /// Prints the answer.
        abstract void ask() throws IOException, InterruptedException;

        JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
            return monitor.execute(command, arguments);
        }

        @Override
        public final Integer call() throws IOException, InterruptedException {
            ask();
            return 0;
        }
    }

    /// One about a machine.
    abstract static class MachineQuestion extends Question {
        @Parameters(index = "0", paramLabel = "MACHINE", description = "Which machine.")
        @SuppressWarnings("NullAway.Init")
        private String machine;

        ObjectNode machine() {
            return Json.object().put("machine", machine);
        }
    }

    /// One about a moment of a machine.
    abstract static class MomentQuestion extends MachineQuestion {
        @Option(
                names = "--at",
                paramLabel = "TIME",
                description = "The moment: 14:03:20, 2026-12-20T14:03:20 or a name. Default: the newest.")
        private @Nullable String at;

        ObjectNode moment() {
            return at == null ? machine() : machine().put("at", at);
        }

        static void print(JsonNode answer) {
            if (answer.has("point")) {
                System.out.println(
                        "the moment is " + answer.path("point").path("time").asText());
            }
            for (JsonNode disk : answer.path("disks")) {
                NbdUri uri = NbdUri.parse(disk.asText());
                System.out.println(new NbdUri(Reachable.from(uri.address()), uri.export(), uri.tls()).format());
            }
        }
    }

    @Command(
            name = "status",
            footer = {"", "Example:", "  lockstep hub status --json | jq -r .[].state"},
            description = {
                "Tell how well each machine is protected, and what to do if it is not.",
                "",
                "With --json a list of objects with name, state (empty, synchronising, protected,"
                        + " behind, paused, testing, recovered, returning), lagSeconds,"
                        + " waitingBytes, staleBytes, oldest, newest, moments and journalBytes."
            })
    static final class Status extends Question {
        @Option(names = "--json", description = "Print JSON, for programs.")
        private boolean json;

        @Parameters(arity = "0..1", paramLabel = "MACHINE", description = "Only this one.")
        private @Nullable String machine;

        @Override
        void ask() throws IOException, InterruptedException {
            ObjectNode which = Json.object();
            JsonNode all = execute("hub-status", machine == null ? which : which.put("machine", machine));
            if (json) {
                System.out.println(Json.text(all));
            } else if (all.isEmpty()) {
                System.out.println("no agent has connected yet: lockstep agent --help");
            } else {
                all.forEach(each -> System.out.print(HubReport.of(each)));
            }
        }
    }

    @Command(
            name = "points",
            footer = {"", "Example:", "  lockstep hub points vm1"},
            description = "List the moments of a machine to which one can go back, oldest first.")
    static final class Points extends MachineQuestion {
        @Option(names = "--json", description = "Print JSON, for programs.")
        private boolean json;

        @Override
        void ask() throws IOException, InterruptedException {
            JsonNode all = execute("hub-points", machine());
            System.out.println(json ? Json.text(all) : AnswerTable.of(all));
        }
    }

    @Command(
            name = "mark",
            footer = {"", "Example:", "  lockstep hub mark vm1 before-upgrade"},
            description =
                    "Give a name to this moment. It is kept as long as any, and can be written wherever a time can.")
    static final class Mark extends MachineQuestion {
        @Option(
                names = "--quiesce",
                description =
                        "Have the guest write everything it knows first. Its agent needs --freeze-hook" + " for that.")
        private boolean quiesce;

        @Parameters(index = "1", paramLabel = "NAME", description = "What it is called.")
        @SuppressWarnings("NullAway.Init")
        private String name;

        @Override
        void ask() throws IOException, InterruptedException {
            JsonNode point = execute("hub-mark", machine().put("name", name).put("quiesce", quiesce));
            String how = point.path("quiesced").asBoolean() ? ", quiesced" : "";
            System.out.printf("%s is %s%s%n", name, point.path("time").asText(), how);
        }
    }

    @Command(
            name = "test",
            footer = {"", "Example:", "  lockstep hub test vm1 --at 14:03:20"},
            description = {
                "Try a recovery: serve the disks as they were at a moment, for writing.",
                "",
                "What is written is forgotten with --end. The machine stays protected."
            })
    static final class Test extends MomentQuestion {
        @Option(names = "--end", description = "End it, and forget what was written.")
        private boolean end;

        @Override
        void ask() throws IOException, InterruptedException {
            print(execute("hub-test", moment().put("end", end)));
        }
    }

    @Command(
            name = "return",
            footer = {"", "Example:", "  lockstep hub return vm1"},
            description = {
                "Bring a machine home that was recovered: have the disks of its old side follow those"
                        + " here while it runs on.",
                "",
                "Start the agent of the old side, which lets nobody use its disks until then. When"
                        + " `hub status` says that little is left, stop the guest here: as soon as"
                        + " nobody has used its disks for 5 seconds, they are served there, and"
                        + " protected again."
            })
    static final class Return extends MachineQuestion {
        @Override
        void ask() throws IOException, InterruptedException {
            JsonNode _ = execute("hub-return", machine());
        }
    }

    @Command(
            name = "recover",
            footer = {"", "Example:", "  lockstep hub recover vm1 --at before-upgrade"},
            description = {
                "Run a machine here: serve its disks as they were at a moment, for writing.",
                "",
                "Its old side is refused from now on. Make sure that it does not run any more, where"
                        + " others would meet both."
            })
    static final class Recover extends MomentQuestion {
        @Override
        void ask() throws IOException, InterruptedException {
            print(execute("hub-recover", moment()));
        }
    }
}
