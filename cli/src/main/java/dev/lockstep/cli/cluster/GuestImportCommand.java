package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.DriveClassConverter;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.importer.GuestImport;
import java.io.IOException;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep guest import`.
@Command(
        name = "import",
        description = {
            "Copy a libvirt domain's disks, ISO images and firmware state into volumes, and make it highly available.",
            "",
            "Run it as root on the host where the domain is defined. A running domain keeps running, and a stopped one"
                    + " stays off. The original files are kept. If the command is interrupted, the domain keeps working;"
                    + " run it again. For an existing guest, it copies the disks and images that are outside the cluster."
                    + " Run it after a change through libvirt: it returns when the definition is replicated."
        },
        footer = {"", "Example:", "  lockstep guest import vm1"})
final class GuestImportCommand extends GuestCommand.Add {
    @Option(
            names = "--replicas",
            paramLabel = "N",
            description = "The number of copies of each new volume. Default: 3, or 2 in a cluster of two hosts.")
    private @Nullable Integer replicas;

    @Option(
            names = "--vhost-user",
            description =
                    "Attach the disks as vhost-user-blk devices instead of over NBD, from the guest's next start.")
    private boolean vhostUser;

    @Option(
            names = "--class",
            paramLabel = "CLASS",
            converter = DriveClassConverter.class,
            description = "Store its disks and firmware state only on drives of this class. Default: any.")
    private @Nullable String driveClass;

    @Override
    GuestCalls.Added add(ClusterClient client, GuestCalls.Add request) throws IOException, InterruptedException {
        int count = replicas == null ? 0 : VolumeCommand.checkReplicas(replicas);
        return GuestImport.run(client, request, count, driveClass, vhostUser, this::printProgress);
    }
}
