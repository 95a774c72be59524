package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestPolicy;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.importer.GuestImport;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep guest` and its subcommands, each of which runs one command of the host's monitor.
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
            GuestCommand.Edit.class,
            GuestSetCommand.class,
            GuestCommand.Remove.class,
            GuestDeleteCommand.class
        },
        footer = {
            "",
            "Examples:",
            "  lockstep guest import vm1          make the domain vm1 highly available",
            "  lockstep guest list                show each guest's state and host",
            "  lockstep guest migrate vm1 bravo   move it to the host bravo"
        })
public final class GuestCommand extends CommandGroup {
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

        int defaultTimeoutSeconds() {
            return 120;
        }

        abstract void run(ClusterClient client, String guest, long seconds) throws IOException, InterruptedException;

        @Override
        final void run(ClusterClient client) throws IOException, InterruptedException {
            int seconds = timeout == null ? defaultTimeoutSeconds() : timeout;
            if (seconds < 0) {
                throw new UsageError("--timeout must not be negative");
            }
            run(client, name, seconds);
        }

        final void print(GuestStatus status) {
            print(status, status);
        }

        final void print(GuestCalls.Added added) {
            added.warnings().forEach(it -> printProgress("warning: " + it));
            print(added, added.status());
        }

        final void print(Record reply, GuestStatus status) {
            status.notes().forEach(it -> printProgress("note: " + it));
            String place = status.state() == GuestStatus.State.STOPPED ? "" : " on " + status.host();
            print(RecordJson.tree(reply), status.name() + ": " + status.state() + place);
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
                description = "How long the guest's host may be offline or cut off from etcd before another host"
                        + " restarts the guest. Allow for a restart of the service. Default: unchanged, or 30.")
        private @Nullable Long restartAfter;

        @Override
        void run(ClusterClient client, String guest, long seconds) throws IOException, InterruptedException {
            print(add(client, new GuestCalls.Add(guest, restartAfter, null, true, seconds)));
        }

        GuestCalls.Added add(ClusterClient client, GuestCalls.Add request) throws IOException, InterruptedException {
            return client.call(GuestCalls.ADD, request);
        }
    }

    @Command(
            name = "edit",
            description = {
                "Edit a guest's libvirt definition, and return when the change is replicated.",
                "",
                "Run it as root on the guest's host. It runs `virsh edit`, which opens VISUAL or EDITOR, and then"
                        + " `lockstep guest import`, which copies new disks and ISO images into volumes. The change takes"
                        + " effect at the guest's next start."
            },
            footer = {"", "Example:", "  lockstep guest edit vm1"})
    static final class Edit extends Request {
        @Override
        void run(ClusterClient client, String guest, long seconds) throws IOException, InterruptedException {
            print(GuestImport.edit(client, guest, seconds, this::printProgress));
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
            var _ = client.call(GuestCalls.CLONE, new GuestCalls.CloneGuest(name, from));
            print(
                    RecordJson.tree(client.call(GuestCalls.DESCRIBE, new GuestCalls.Describe(name))),
                    "%s: stopped; start it with `lockstep guest start %s`".formatted(name, ShellWords.quoted(name)));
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
        void run(ClusterClient client, String guest, long seconds) throws IOException, InterruptedException {
            print(client.call(GuestCalls.START, new GuestCalls.Start(guest, discardLocal, seconds)));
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
        void run(ClusterClient client, String guest, long seconds) throws IOException, InterruptedException {
            print(client.call(GuestCalls.STOP, new GuestCalls.Stop(guest, force, seconds)));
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
        void run(ClusterClient client, String guest, long seconds) throws IOException, InterruptedException {
            print(client.call(GuestCalls.MIGRATE, new GuestCalls.Migrate(guest, host, seconds)));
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
                description =
                        "Proceed although an old instance may run on a host that is offline or cut off from etcd. Power that host off first.")
        private boolean force;

        @Override
        void run(ClusterClient client, String guest, long seconds) throws IOException, InterruptedException {
            GuestCalls.Removal removal = client.call(GuestCalls.REMOVE, new GuestCalls.Remove(guest, force, seconds));
            print(RecordJson.tree(removal), removal.name() + ": " + removal.state());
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
                if (!guest.policy().equals(GuestPolicy.DEFAULT)) {
                    text.append("\n" + guest.name() + ": " + GuestSetCommand.describe(guest.policy()));
                }
            }
            print(Json.array().addAll(guests.stream().map(RecordJson::tree).toList()), text.toString());
        }
    }
}
