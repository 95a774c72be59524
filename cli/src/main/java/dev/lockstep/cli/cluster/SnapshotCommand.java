package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep snapshot`.
@Command(
        name = "snapshot",
        description = "Take snapshots of a cluster's volumes and guests, and revert to them.",
        subcommands = {
            SnapshotCommand.Create.class,
            SnapshotCommand.ListAll.class,
            SnapshotCommand.Revert.class,
            SnapshotCommand.Delete.class,
            SnapshotCommand.Pin.class,
            SnapshotCommand.Unpin.class,
            SnapshotCommand.Limit.class,
            SnapshotCommand.Recover.class,
            SnapshotScheduleCommand.class
        },
        footer = {
            "",
            "The commands run on any host. Every host serves every snapshot read-only, as",
            "nbd+unix:///VOLUME@NAME?socket=/run/lockstep/cluster.sock.",
            "",
            "Examples:",
            "  lockstep snapshot create vm1@before",
            "  lockstep snapshot revert vm1@before"
        })
public final class SnapshotCommand extends CommandGroup {
    private static String table(List<SnapshotStatus> snapshots) {
        return snapshots.isEmpty()
                ? "There are no snapshots."
                : StatusText.table(
                        snapshots,
                        it -> Json.object()
                                .put("SNAPSHOT", it.volume() + "@" + it.name())
                                .put("TIME", it.time())
                                .put("SIZE", Sizes.human(it.sizeBytes()))
                                .put("USED", Sizes.human(it.usedBytes()))
                                .put("COPIES", it.copies() + "/" + it.replicas())
                                .put("OWNER", it.owner().toString())
                                .put(
                                        "GUEST",
                                        (it.guest() == null ? "-" : it.guest()) + (it.quiesced() ? " (quiesced)" : ""))
                                .put("PINNED-BY", it.pinnedBy().isEmpty() ? "-" : String.join(", ", it.pinnedBy())));
    }

    /// A command that acts on the snapshot of a volume or of a guest.
    abstract static class Named extends ClientCommand {
        @Parameters(index = "0", paramLabel = "VOLUME@NAME", description = "The snapshot.")
        String name = "";

        @Option(names = "--guest", description = "The snapshot is GUEST@NAME, with all volumes of that guest.")
        boolean guest;
    }

    @Command(
            name = "create",
            description = {
                "Take a snapshot, while clients keep writing.",
                "",
                "It is crash-consistent. Several snapshots with the same NAME are taken at one instant."
            },
            footer = {
                "",
                "Examples:",
                "  lockstep snapshot create data@monday log@monday",
                "  lockstep snapshot create --guest --quiesce vm1@before"
            })
    static final class Create extends ClientCommand {
        @Parameters(arity = "1..*", paramLabel = "VOLUME@NAME", description = "The volume, and the snapshot's name.")
        private List<String> names = new ArrayList<>();

        @Option(
                names = "--guest",
                description = "Take GUEST@NAME: all volumes of that guest, its definition and its firmware state.")
        private boolean guest;

        @Option(
                names = "--quiesce",
                description =
                        "Freeze the file systems of mounted volumes, or those of a guest through its guest agent.")
        private boolean quiesce;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            SnapshotStatus[] created =
                    client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(names, guest, quiesce, false));
            print(RecordJson.value(created), table(List.of(created)));
        }
    }

    @Command(
            name = "list",
            description = {
                "List the snapshots, oldest first.",
                "",
                "USED is the space on each host for the data that was overwritten between a snapshot and the next."
            },
            footer = {"", "Example:", "  lockstep snapshot list vm1"})
    static final class ListAll extends ClientCommand {
        @Parameters(arity = "0..1", paramLabel = "VOLUME", description = "List only the snapshots of this volume.")
        private @Nullable String name;

        @Option(names = "--guest", description = "List the snapshots of the guest with that name, or of all guests.")
        private boolean guest;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            SnapshotStatus[] all = client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(name, guest));
            print(RecordJson.value(all), table(List.of(all)));
        }
    }

    @Command(
            name = "revert",
            description = {
                "Return a volume or a guest to a snapshot. Data that no snapshot has is lost.",
                "",
                "The volumes must have no clients, and their guest must be stopped. Newer snapshots are kept."
                        + " The cluster completes a revert even if this command or a host fails."
            },
            footer = {"", "Example:", "  lockstep snapshot revert vm1@before"})
    static final class Revert extends Named {
        @Option(
                names = "--abandon",
                description =
                        "End a revert that cannot complete, as when the snapshot is lost. The volumes then serve partly reverted data.")
        private boolean abandon;

        @Option(
                names = "--zero-lost",
                description = "Revert although the snapshot has lost blocks, and write zeroes in their place.")
        private boolean zeroLost;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            var _ = client.call(
                    SnapshotCalls.REVERT, new SnapshotCalls.Revert(name, guest, abandon, zeroLost ? true : null));
            print(
                    Json.object().put(abandon ? "abandoned" : "reverted", name),
                    (abandon ? "Abandoned the revert to %s." : "Reverted to %s.").formatted(name));
        }
    }

    @Command(
            name = "delete",
            description = {
                "Delete a snapshot, permanently.",
                "",
                "The command is rejected while it is pinned, or a client, a clone, a backup or a revert uses it."
            },
            footer = {"", "Example:", "  lockstep snapshot delete vm1@before"})
    static final class Delete extends Named {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            List<String> reclaiming = client.call(SnapshotCalls.DELETE, new SnapshotCalls.Delete(name, guest))
                    .reclaiming();
            String note = reclaiming.isEmpty()
                    ? ""
                    : " Its space is not free yet on %s.".formatted(String.join(", ", reclaiming));
            print(
                    Json.object().put("deleted", name).set("reclaiming", RecordJson.value(reclaiming)),
                    "Deleted %s.%s".formatted(name, note));
        }
    }

    @Command(
            name = "pin",
            description = "Protect a snapshot from its schedule's retention, and from deletion.",
            footer = {"", "Example:", "  lockstep snapshot pin vm1@auto-20260301T120000Z"})
    static final class Pin extends Named {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            var _ = client.call(SnapshotCalls.PIN, new SnapshotCalls.Delete(name, guest));
            print(Json.object().put("pinned", name), "Pinned %s.".formatted(name));
        }
    }

    @Command(
            name = "unpin",
            description = "Allow the deletion of a pinned snapshot again.",
            footer = {"", "Example:", "  lockstep snapshot unpin vm1@auto-20260301T120000Z"})
    static final class Unpin extends Named {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            var _ = client.call(SnapshotCalls.UNPIN, new SnapshotCalls.Delete(name, guest));
            print(Json.object().put("unpinned", name), "Unpinned %s.".formatted(name));
        }
    }

    @Command(
            name = "limit",
            description = {
                "Show or change the limits of a volume's snapshots.",
                "",
                "At a limit, new snapshots are rejected. Writes, backups and restores continue."
            },
            footer = {"", "Example:", "  lockstep snapshot limit vm1 --count 50 --space 100G"})
    static final class Limit extends ClientCommand {
        @Parameters(index = "0", paramLabel = "VOLUME", description = "The volume.")
        private String name = "";

        @Option(names = "--count", paramLabel = "N", description = "The most snapshots; 0 for no limit.")
        private @Nullable Long count;

        @Option(
                names = "--space",
                paramLabel = "SIZE",
                description = "The space of the snapshots on each host; 0 for no limit.")
        private @Nullable Bytes space;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            SnapshotCalls.Usage usage = client.call(
                    SnapshotCalls.LIMIT, new SnapshotCalls.Limit(name, count, space == null ? null : space.count()));
            SnapshotLimits limits = usage.limits();
            print(
                    RecordJson.value(usage),
                    "Snapshots of %s: %d (limit: %s), which take %s (limit: %s)."
                            .formatted(
                                    name,
                                    usage.count(),
                                    limits.count() == 0 ? "none" : limits.count(),
                                    Sizes.human(usage.usedBytes()),
                                    limits.spaceBytes() == 0 ? "none" : Sizes.human(limits.spaceBytes())));
        }
    }

    @Command(
            name = "recover",
            description = {
                "Accept the last copy of a snapshot, although its image was changed or damaged.",
                "",
                "A snapshot shares blocks with its replica's image. Those that have changed are then wrong in it, and in the other snapshots of that time."
            },
            footer = {"", "Example:", "  lockstep snapshot recover vm1@before --from alpha"})
    static final class Recover extends ClientCommand {
        @Parameters(index = "0", paramLabel = "VOLUME@NAME", description = "The snapshot.")
        private String name = "";

        @Option(names = "--from", required = true, paramLabel = "HOST", description = "The host that has the copy.")
        private String from = "";

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            var _ = client.call(SnapshotCalls.RECOVER, new SnapshotCalls.Recover(name, from));
            print(
                    Json.object().put("recovered", name),
                    "Recovered %s. Check its data before you rely on it.".formatted(name));
        }
    }
}
