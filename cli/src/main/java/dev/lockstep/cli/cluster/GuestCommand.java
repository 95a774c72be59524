package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.GuestPolicy;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep guest` and its subcommands, each of which runs one command of the host's monitor.
///
/// @hidden
@Command(
        name = "guest",
        description = "Keep libvirt guests running on the hosts of a cluster.",
        subcommands = {
            GuestImportCommand.class,
            GuestCommand.Add.class,
            GuestCommand.CloneGuest.class,
            GuestCommand.ListGuests.class,
            GuestCommand.Start.class,
            GuestCommand.Stop.class,
            GuestCommand.Migrate.class,
            GuestSetCommand.class,
            GuestCommand.Remove.class
        },
        footer = {
            "",
            "Examples:",
            "  lockstep guest import vm1          make the domain vm1 highly available",
            "  lockstep guest list                show each guest's state and host",
            "  lockstep guest migrate vm1 bravo   move it to the host bravo"
        })
public final class GuestCommand implements Callable<Integer> {
    @Override
    public Integer call() {
        throw new UsageError("a command is required: import, add, clone, list, start, stop, migrate, set or remove");
    }

    /// A command that stores a request for one guest, and waits for its result.
    abstract static class Request extends ClientCommand {
        @Parameters(index = "0", paramLabel = "DOMAIN", description = "The name of the libvirt domain.")
        private String name = "";

        @Option(
                names = "--timeout",
                paramLabel = "SECONDS",
                description =
                        "How long to wait for the result; 0 for no wait. The request remains in effect afterwards."
                                + " Default: 120, or 3600 for a migration.")
        private @Nullable Integer timeout;

        /// Returns the arguments that this command has beyond the name and the time-out.
        ObjectNode arguments() {
            return Json.object();
        }

        int defaultTimeoutSeconds() {
            return 120;
        }

        /// Returns the guest's status.
        JsonNode execute(ClusterClient client, ObjectNode request) throws IOException, InterruptedException {
            return client.execute("guest-" + commandName(), request);
        }

        @Override
        final void run(ClusterClient client) throws IOException, InterruptedException {
            int seconds = timeout == null ? defaultTimeoutSeconds() : timeout;
            if (seconds < 0) {
                throw new UsageError("--timeout must not be negative");
            }
            JsonNode status = execute(client, arguments().put("name", name).put("timeout", seconds));
            status.path("warnings").forEach(it -> printProgress("warning: " + it.asText()));
            status.path("notes").forEach(it -> printProgress("note: " + it.asText()));
            String state = status.path("state").asText();
            String place = status.has("host") && !state.equals("stopped")
                    ? " on " + status.path("host").asText()
                    : "";
            print(status, status.path("name").asText() + ": " + state + place);
        }
    }

    @Command(
            name = "add",
            description = {
                "Make a libvirt domain whose disks are volumes highly available, and start it.",
                "",
                "Run it on the host where the domain is defined or running. From now on, its volumes accept writes only"
                        + " from the guest's host. For a domain with other disks, use `lockstep guest import`."
            },
            footer = {"", "Example:", "  lockstep guest add vm1"})
    static class Add extends Request {
        @Option(
                names = "--restart-after",
                paramLabel = "SECONDS",
                description = "How long the guest's host may be offline before another host restarts the guest. Allow"
                        + " for a restart of the service. Default: unchanged, or 30.")
        private @Nullable Integer restartAfter;

        @Override
        ObjectNode arguments() {
            return restartAfter == null ? Json.object() : Json.object().put("restart-after", restartAfter);
        }
    }

    @Command(
            name = "clone",
            description = {
                "Create a stopped guest from the snapshot of another, with a new UUID and new MAC addresses.",
                "",
                "It can be started at once. Its volumes are copied in the background."
            },
            footer = {"", "Example:", "  lockstep guest clone vm2 --from vm1@template"})
    static final class CloneGuest extends ClientCommand {
        @Parameters(index = "0", paramLabel = "DOMAIN", description = "The name of the new guest.")
        private String name = "";

        @Option(
                names = "--from",
                required = true,
                paramLabel = "GUEST@NAME",
                description = "The snapshot, from `lockstep snapshot create --guest`.")
        private String from = "";

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            JsonNode _ = SnapshotCommand.execute(
                    client, "guest-clone", Json.object().put("name", name).put("from", from));
            print(
                    client.execute("guest-describe", Json.object().put("name", name)),
                    "%s: stopped; start it with `lockstep guest start %s`".formatted(name, name));
        }
    }

    @Command(
            name = "start",
            description = "Start a guest or resume a paused one, and keep it running.",
            footer = {"", "Example:", "  lockstep guest start vm1"})
    static final class Start extends Request {
        @Option(
                names = "--discard-local",
                description = "Start it on its volumes alone. It loses its disks outside the cluster, the writes since"
                        + " an external snapshot, and the memory from `virsh managedsave`.")
        private boolean discardLocal;

        @Override
        ObjectNode arguments() {
            return discardLocal ? Json.object().put("discard-local", true) : Json.object();
        }
    }

    @Command(
            name = "stop",
            description = "Shut a guest down, and keep it off.",
            footer = {"", "Example:", "  lockstep guest stop vm1"})
    static final class Stop extends Request {
        @Option(
                names = "--force",
                description = "Power the guest off at once. It loses the data that it has not written.")
        private boolean force;

        @Override
        ObjectNode arguments() {
            return Json.object().put("force", force);
        }
    }

    @Command(
            name = "migrate",
            description = "Move a running guest to another host, with its memory.",
            footer = {"", "Example:", "  lockstep guest migrate vm1 bravo"})
    static final class Migrate extends Request {
        @Parameters(
                index = "1",
                arity = "0..1",
                paramLabel = "HOST",
                description = "The destination. By default the cluster chooses.")
        private @Nullable String host;

        @Override
        ObjectNode arguments() {
            return host == null ? Json.object() : Json.object().put("to", host);
        }

        @Override
        int defaultTimeoutSeconds() {
            return 3600;
        }
    }

    @Command(
            name = "remove",
            description = {
                "Stop managing a guest.",
                "",
                "A running guest keeps running. Its volumes are kept, and accept writes from all hosts again."
            },
            footer = {"", "Example:", "  lockstep guest remove vm1"})
    static final class Remove extends Request {
        @Option(
                names = "--force",
                description = "Proceed although an old instance may run on an offline host. Power that host off first.")
        private boolean force;

        @Override
        ObjectNode arguments() {
            return Json.object().put("force", force);
        }
    }

    @Command(
            name = "list",
            description = "Show the state and the host of each guest.",
            footer = {"", "Example:", "  lockstep guest list"})
    static final class ListGuests extends ClientCommand {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            List<GuestStatus> guests = statusForList(client).guests();
            StringBuilder text = new StringBuilder(
                    guests.isEmpty()
                            ? "The cluster has no guests; see `lockstep guest import`."
                            : StatusText.guests(guests));
            for (GuestStatus guest : guests) {
                guest.notes().forEach(note -> text.append("\n" + guest.name() + ": " + note));
                if (guest.restartCause() != null) {
                    text.append("\n%s: last restarted because %s".formatted(guest.name(), guest.restartCause()));
                }
                if (guest.policy() != null && !guest.policy().equals(GuestPolicy.DEFAULT)) {
                    text.append("\n" + guest.name() + ": " + GuestSetCommand.describe(guest.policy()));
                }
            }
            print(Json.array().addAll(guests.stream().map(RecordJson::tree).toList()), text.toString());
        }
    }
}
