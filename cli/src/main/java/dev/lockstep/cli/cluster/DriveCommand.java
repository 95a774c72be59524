package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.DriveClassConverter;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep cluster drive`.
@Command(
        name = "drive",
        description = "Add, list and remove the drives of the hosts, while volumes serve.",
        subcommands = {
            DriveCommand.Add.class,
            DriveCommand.ListAll.class,
            DriveCommand.Configure.class,
            DriveCommand.Remove.class
        },
        footer = {"", "Example:", "  lockstep cluster drive add /srv/ssd1 --class ssd"})
final class DriveCommand extends CommandGroup {
    @Command(
            name = "add",
            description = {
                "Store replicas on a further drive of this host.",
                "",
                "Mount its file system first, and run the command as root. The directory then belongs to the service."
            },
            footer = {"", "Example:", "  lockstep cluster drive add /srv/ssd1 --class ssd"})
    static final class Add extends ClientCommand {
        @Parameters(
                index = "0",
                paramLabel = "DIR",
                description = "The drive's mount point, or an empty directory on it.")
        private Path directory = Path.of("");

        @Option(
                names = "--class",
                paramLabel = "CLASS",
                converter = DriveClassConverter.class,
                description = "A word that volumes can ask for, such as ssd. Default: none.")
        private String driveClass = "";

        @Option(
                names = "--force",
                description = "Accept a directory on the root file system, or on that of another drive.")
        private boolean force;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            Path path = directory.toAbsolutePath().normalize();
            Task.Work<DriveRecord> addition = () -> client.addDrive(null, path.toString(), driveClass, force);
            DriveRecord added = isInstalledHost(client) ? SystemServices.grantDrive(path, addition) : addition.run();
            print(RecordJson.tree(added), "Added the drive %s to %s.".formatted(added.path(), added.host()));
        }

        private static boolean isInstalledHost(ClusterClient client) throws IOException, InterruptedException {
            return SystemServices.manages(ServerConfig.directory())
                    && Files.exists(ClusterOption.defaultFile())
                    && client.status().host().equals(ClusterOption.readDefault().get("--name"));
        }
    }

    @Command(
            name = "list",
            description = "List the drives of all hosts.",
            footer = {"", "Example:", "  lockstep cluster drive list --json"})
    static final class ListAll extends ClientCommand {
        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            ClusterStatus status = statusForList(client);
            status.storageHosts().stream()
                    .filter(it -> it.drives().isEmpty())
                    .forEach(it ->
                            printProgress("warning: %s is offline, so its drive is not listed".formatted(it.name())));
            print(RecordJson.value(status.drives()), StatusText.drives(status.drives()));
        }
    }

    /// A command that acts on one drive.
    abstract static class Named extends ClientCommand {
        @Parameters(index = "0", paramLabel = "DRIVE", description = "The drive's absolute path, or its ID.")
        String drive = "";

        @Option(names = "--host", paramLabel = "HOST", description = "The drive's host. Default: this host.")
        @Nullable
        String host;

        @Mixin
        WaitOption wait = new WaitOption();
    }

    @Command(
            name = "set",
            description = "Change the class of a drive. Replicas that need its former class move away.",
            footer = {"", "Example:", "  lockstep cluster drive set /var/lib/lockstep/pool --class hdd"})
    static final class Configure extends Named {
        @Option(
                names = "--class",
                required = true,
                paramLabel = "CLASS",
                converter = DriveClassConverter.class,
                description = "A word such as ssd; none removes the class.")
        private String driveClass = "";

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            DriveRecord changed = client.setDriveClass(host, drive, driveClass);
            for (VolumeStatus volume : client.status().volumes()) {
                if (wait.waits()
                        && volume.isOn(changed)
                        && !changed.accepts(Objects.requireNonNullElse(volume.driveClass(), ""))) {
                    new Waiting(client, this::printProgress).untilChanged(volume.name());
                }
            }
            print(
                    RecordJson.tree(changed),
                    "The drive %s of %s has %s."
                            .formatted(
                                    changed.path(),
                                    changed.host(),
                                    driveClass.isEmpty() ? "no class" : "the class " + driveClass));
        }
    }

    @Command(
            name = "remove",
            description = {
                "Move the replicas off a drive, and remove it from its host.",
                "",
                "They move to spare hosts, or else to other drives of the same host. Those of a failed drive are rebuilt."
            },
            footer = {"", "Example:", "  lockstep cluster drive remove /srv/ssd1 --host bravo"})
    static final class Remove extends Named {
        @Option(names = "--cancel", description = "Keep a drive that is being removed.")
        private boolean cancel;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            DriveRecord leaving = client.removeDrive(host, drive, cancel);
            boolean waits = !cancel && wait.waits();
            if (waits) {
                new Waiting(client, this::printProgress).untilRemoved(leaving);
            }
            String outcome = cancel ? "accepts replicas again" : waits ? "is removed" : "is being removed";
            print(
                    RecordJson.tree(leaving).put("removed", waits),
                    "The drive %s of %s %s.".formatted(leaving.path(), leaving.host(), outcome));
        }
    }
}
