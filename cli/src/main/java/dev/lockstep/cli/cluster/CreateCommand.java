package dev.lockstep.cli.cluster;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.DriveClassConverter;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.importer.ImageCopy;
import dev.lockstep.cluster.importer.ImportSource;
import dev.lockstep.cluster.procedure.SpaceEstimate;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep volume create`.
@Command(
        name = "create",
        description = {
            "Create a replicated volume that every host serves.",
            "",
            "An empty volume reads as zeroes, and is in sync at once. If the copy for --from fails or is interrupted, the volume is deleted.",
            "",
            "Volumes are not encrypted, so --from rejects an encrypted image. Copy it as it is with -f raw, or decrypt it first with `img convert --decrypt`."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep volume create vm1 100G",
            "  lockstep volume create vm2 20G --from debian.qcow2 --replicas 2",
            "  lockstep volume create vm3 --from vm1@before"
        })
final class CreateCommand extends VolumeCommand.Named {

    @Parameters(
            index = "1",
            arity = "0..1",
            paramLabel = "SIZE",
            description = "The size in bytes, with an optional suffix K, M, G or T. Default: the size of --from.")
    private Converters.@Nullable Bytes size;

    @Option(
            names = "--replicas",
            paramLabel = "N",
            description =
                    "The number of copies, from 1 to 5. Default: 3, or 2 in a cluster of two hosts; for a snapshot, as its volume.")
    private @Nullable Integer replicas;

    @Option(
            names = "--from",
            paramLabel = "IMAGE",
            description =
                    "Copy this image into the volume: a file or a block device on this host, or a URI. With a snapshot, VOLUME@NAME, the volume is usable at once and is copied in the background.")
    private @Nullable String from;

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description =
                    "The format of --from. Default: raw for *.raw, or else detected. Pass it for any other raw disk that a guest has written.")
    private @Nullable String format;

    @Option(
            names = "--class",
            paramLabel = "CLASS",
            converter = DriveClassConverter.class,
            description =
                    "Store the replicas only on drives of this class, such as ssd. Default: any; for a snapshot, as its volume.")
    private @Nullable String driveClass;

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        int count = replicas == null ? 0 : VolumeCommand.checkReplicas(replicas);
        if (from != null && isSnapshot(from, format)) {
            var _ = client.call(
                    VolumeCalls.CLONE,
                    new VolumeCalls.CloneVolume(
                            name,
                            from,
                            size == null ? null : size.count(),
                            count == 0 ? null : (long) count,
                            driveClass));
            print(client.volume(name));
        } else if (from != null) {
            String path = from;
            try (OpenImage image = open(path, format)) {
                Gate source = image.connect(true);
                long needed = source.size();
                long bytes = size == null ? Math.ceilDiv(needed, SECTOR_BYTES) * SECTOR_BYTES : size.count();
                if (bytes < needed) {
                    throw new IOException(
                            "cannot create %s: %s has %d bytes, which is more than SIZE; pass a larger SIZE, or none"
                                    .formatted(Names.quote(name), from, needed));
                }
                SpaceEstimate space = new SpaceEstimate();
                space.add(name, source, bytes, count, driveClass);
                var _ = space.check(client, false, this::printProgress);
                print(client.create(
                        space.demand(name), null, export -> ImageCopy.run(source, path, export, this::printProgress)));
            }
        } else if (format != null) {
            throw new UsageError("--format is the format of --from, which is missing");
        } else if (size == null) {
            throw new UsageError("pass SIZE or --from IMAGE");
        } else {
            print(client.create(new VolumeCalls.Demand(name, 0, size.count(), count, driveClass)));
        }
    }

    /// A file's name may contain `@` too, and takes precedence.
    static boolean isSnapshot(String source, @Nullable String format) {
        return format == null && source.matches("[\\w.-]+@[\\w.-]+") && !Files.exists(Path.of(source));
    }

    static OpenImage open(String image, @Nullable String format) throws IOException {
        try {
            return ImportSource.open(image, format);
        } catch (IllegalArgumentException e) {
            throw new UsageError("--from: " + e.getMessage());
        }
    }
}
