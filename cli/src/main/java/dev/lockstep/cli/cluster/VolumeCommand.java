package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cli.common.DriveClassConverter;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.mount.MountCommands;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep volume`, and its short commands.
@Command(
        name = "volume",
        description = "Create and manage the replicated volumes of a cluster.",
        subcommands = {
            CreateCommand.class,
            VolumeCommand.ListAll.class,
            VolumeCommand.Status.class,
            VolumeCommand.Resize.class,
            VolumeCommand.Configure.class,
            VolumeCommand.Move.class,
            MountCommands.Mount.class,
            MountCommands.Unmount.class,
            MountCommands.MapDevice.class,
            MountCommands.Unmap.class,
            VerifyCommand.class,
            RecoverCommand.class,
            RestoreBlocksCommand.class,
            UnlockCommand.class,
            VolumeCommand.UseReserve.class,
            VolumeCommand.Delete.class,
            VolumeCommand.Adopt.class
        },
        footer = {
            "",
            "The commands run on any host. Every host serves every volume, as",
            "nbd+unix:///NAME?socket=/run/lockstep/cluster.sock.",
            "",
            "Examples:",
            "  lockstep volume create vm1 100G",
            "  lockstep volume list"
        })
public final class VolumeCommand extends CommandGroup {
    /// Rejects a number of replicas below 1, which the client would take for the default.
    static int checkReplicas(int replicas) {
        if (replicas < 1) {
            throw new UsageError("--replicas must be between 1 and 5");
        }
        return replicas;
    }

    /// A command that acts on one volume.
    abstract static class Named extends ClientCommand {
        @Parameters(index = "0", paramLabel = "NAME", description = "The volume's name.")
        String name = "";
    }

    @Command(
            name = "list",
            description = "List the volumes.",
            footer = {"", "Example:", "  lockstep volume list --json"})
    static final class ListAll extends ClientCommand {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            ClusterStatus status = statusForList(client);
            print(
                    RecordJson.tree(status).path("volumes"),
                    status.volumes().isEmpty() ? "There are no volumes." : StatusText.volumes(status.volumes()));
        }
    }

    @Command(
            name = "status",
            description = "Show a volume, its replicas and its URI.",
            footer = {"", "Example:", "  lockstep volume status vm1"})
    static final class Status extends Named {
        @Option(names = "--wait", description = "First wait until the volume has all its replicas in sync.")
        private boolean waits;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            if (waits) {
                new Waiting(client, this::printProgress).untilSettled(name);
            }
            print(client.volume(name));
        }
    }

    @Command(
            name = "resize",
            description = {
                "Grow a volume.",
                "",
                "A running guest of the cluster is notified, and a mounted file system grows. Another NBD client sees the new size when it connects again."
            },
            footer = {"", "Example:", "  lockstep volume resize vm1 200G"})
    static final class Resize extends Named {
        @Parameters(
                index = "1",
                paramLabel = "SIZE",
                description = "The new size in bytes, with an optional suffix K, M, G or T.")
        private Converters.Bytes size = new Converters.Bytes(0);

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            VolumeStatus volume = client.resize(name, size.count());
            if (volume.guest() != null) {
                printProgress(client.call(GuestCalls.RESIZE, new GuestCalls.Resize(name, volume.sizeBytes()))
                        .message());
            }
            if (volume.holder() != null) {
                printProgress((client.call(ClaimCalls.GROW, new VolumeCalls.Named(name))
                                        .mounted()
                                ? "the file system on %s has grown"
                                : "no file system is mounted on %s; repeat the command when one is")
                        .formatted(volume.holder()));
            }
            print(volume);
        }
    }

    @Command(
            name = "set",
            description = {
                "Change the number or the drive class of a volume's replicas, or limit its clients.",
                "",
                "Each host applies the limits to all its clients of the volume together. Requests above a limit wait."
            },
            footer = {
                "",
                "Examples:",
                "  lockstep volume set vm1 --replicas 3",
                "  lockstep volume set vm1 --iops 2000 --bandwidth 100M"
            })
    static final class Configure extends Named {
        @Option(names = "--replicas", paramLabel = "N", description = "The number of copies, from 1 to 5.")
        private @Nullable Integer replicas;

        @Option(
                names = "--iops",
                paramLabel = "N",
                description = "The most reads and writes per second, at least 10; 0 removes the limit.")
        private @Nullable Long iops;

        @Option(
                names = "--bandwidth",
                paramLabel = "BYTES",
                description = "The most bytes read and written per second, at least 1M; 0 removes the limit.")
        private @Nullable Bytes bandwidth;

        @Option(
                names = "--class",
                paramLabel = "CLASS",
                converter = DriveClassConverter.class,
                description = "Move the replicas to drives of this class; any removes the restriction.")
        private @Nullable String driveClass;

        @Mixin
        private WaitOption wait = new WaitOption();

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            if (replicas == null && iops == null && bandwidth == null && driveClass == null) {
                throw new UsageError("pass --replicas, --class, --iops or --bandwidth");
            }
            var _ = client.call(
                    VolumeCalls.SET,
                    new VolumeCalls.Settings(
                            name,
                            replicas == null ? null : (long) checkReplicas(replicas),
                            iops,
                            bandwidth == null ? null : bandwidth.count(),
                            driveClass));
            printVolume(client, name, (replicas != null || driveClass != null) && wait.waits());
        }
    }

    @Command(
            name = "use-reserve",
            description = {
                "Let a volume on full pools write, so that you can free space in it.",
                "",
                "For an hour, the volume may take about half of what remains of each pool's reserve. First stop the program that fills it. Then delete files, and run sync and fstrim. Data that a snapshot contains is freed only with that snapshot.",
                "",
                "If its cached writes do not fit, free space in another volume. Otherwise run `volume unmount --force` or `guest stop --force`, which loses them, and repeat this command before you mount or start it again."
            },
            footer = {"", "Example:", "  lockstep volume use-reserve db"})
    static final class UseReserve extends Named {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            VolumeCalls.Granted granted = client.call(VolumeCalls.USE_RESERVE, new VolumeCalls.Named(name));
            granted.warnings().forEach(it -> printProgress("warning: " + it));
            List<String> rooms = new ArrayList<>();
            granted.roomBytes().forEach((host, bytes) -> rooms.add("%s on %s".formatted(Sizes.human(bytes), host)));
            print(
                    RecordJson.tree(granted),
                    "For an hour, %s may take %s. Now delete files in it, and run sync and fstrim."
                            .formatted(name, String.join(", ", rooms)));
        }
    }

    @Command(
            name = "move",
            description = {
                "Move a replica to another host or drive, while clients keep running.",
                "",
                "The old replica is deleted after the new one is in sync. To move it to another drive of its host, pass that host as TO."
            },
            footer = {
                "",
                "Examples:",
                "  lockstep volume move vm1 bravo delta",
                "  lockstep volume move vm1 bravo bravo --drive /srv/ssd2"
            })
    static final class Move extends Named {
        @Parameters(index = "1", paramLabel = "FROM", description = "The host that has the replica.")
        private String from = "";

        @Parameters(
                index = "2",
                arity = "0..1",
                paramLabel = "TO",
                description = "The host that receives it. Default: the cluster chooses.")
        private @Nullable String to;

        @Option(
                names = "--drive",
                paramLabel = "DRIVE",
                description =
                        "The path or the ID of the drive on TO, or on FROM if TO is omitted. Default: the cluster chooses.")
        private @Nullable String drive;

        @Mixin
        private WaitOption wait = new WaitOption();

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            var _ = client.move(name, from, to, drive);
            printVolume(client, name, wait.waits());
        }
    }

    @Command(
            name = "delete",
            description = {
                "Delete a volume and all its data, permanently.",
                "",
                "The command is rejected while the volume has clients, is mounted or belongs to a guest."
            },
            footer = {"", "Example:", "  lockstep volume delete vm1"})
    static final class Delete extends Named {
        @Option(
                names = "--snapshots",
                description = "Delete its snapshots too. Without this, a volume that has any is kept.")
        private boolean snapshots;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            client.delete(name, snapshots);
            print(Json.object().put("deleted", name), "Deleted %s.".formatted(name));
        }
    }

    @Command(
            name = "adopt",
            description = {
                "Make the disks of a stopped pair a volume, without a copy.",
                "",
                "Both hosts must be in the cluster. Stop both nodes cleanly while they are in sync, and disable their services. The images stay where"
                        + " they are, and the cluster never deletes them."
            },
            footer = {
                "",
                "Example:",
                "  lockstep volume adopt vm1 alpha:/var/lib/lockstep/vm1.raw bravo:/var/lib/lockstep/vm1.raw"
            })
    static final class Adopt extends Named {
        @Parameters(
                index = "1..2",
                arity = "2",
                paramLabel = "HOST:IMAGE HOST:IMAGE",
                hideParamSyntax = true,
                description = "A host of the pair, and the absolute path of its disk.")
        private List<String> disks = new ArrayList<>();

        @Option(
                names = "--state",
                paramLabel = "FILE",
                description =
                        "The absolute path of the pair's state file on both hosts, if the pair has the option --state.")
        private @Nullable String state;

        @Option(
                names = {"-f", "--format"},
                paramLabel = "FMT",
                description = "raw or qcow2. Default: qcow2 for a name that ends in .qcow2, and otherwise raw.")
        private @Nullable String format;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            print(client.call(
                    VolumeCalls.ADOPT,
                    new VolumeCalls.Adopt(name, disks.stream().map(this::parse).toList())));
        }

        private VolumeCalls.Disk parse(String text) {
            int colon = text.indexOf(":/");
            if (colon < 1) {
                throw new UsageError(
                        "%s is not HOST:IMAGE with an absolute path; write for example alpha:/var/lib/lockstep/vm1.raw"
                                .formatted(Names.quote(text)));
            }
            return new VolumeCalls.Disk(text.substring(0, colon), text.substring(colon + 1), state, format);
        }
    }
}
