package dev.lockstep.cli.cluster;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.ThinMark;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.DriveClassConverter;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.importer.ImageCopy;
import dev.lockstep.cluster.importer.ImportSource;
import dev.lockstep.cluster.importer.VolumeEncryption;
import dev.lockstep.cluster.procedure.SpaceEstimate;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.image.OpenImage;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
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
            "With --key-file, the hosts receive the key and store only cipher text. A clone has the encryption of its snapshot; with --key-file, the snapshot is copied instead.",
            "",
            "--from rejects an encrypted image. Copy it as it is with -f raw, or decrypt it first with `img convert --decrypt`. For the image of an encrypted volume, pass -f raw and its --key-file."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep volume create vm1 100G",
            "  lockstep volume create vm2 20G --from debian.qcow2 --replicas 2",
            "  lockstep volume create vm3 --from vm1@before",
            "  lockstep volume create vm4 100G --key-file vm4.key"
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

    @Mixin
    private KeyFileOption keyFile = new KeyFileOption();

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        int count = replicas == null ? 0 : VolumeCommand.checkReplicas(replicas);
        if (from != null && isSnapshot(from, format) && keyFile.file() == null) {
            var _ = client.call(
                    VolumeCalls.CLONE,
                    new VolumeCalls.CloneVolume(
                            name,
                            from,
                            size == null ? null : size.count(),
                            count == 0 ? null : (long) count,
                            driveClass));
            print(client.volume(name));
        } else if (from != null && isSnapshot(from, format)) {
            // A clone would have the key of its snapshot, or none.
            VolumeStatus origin = client.volume(SnapshotName.parse(from).subject());
            try (OpenImage image = openSnapshot(origin, from)) {
                String sameClass = driveClass == null ? origin.driveClass() : driveClass;
                print(copy(client, image.connect(true), from, count == 0 ? origin.replicas() : count, sameClass));
            }
        } else if (from != null) {
            try (OpenImage image = open(from, format)) {
                print(copy(client, decrypted(image.connect(true), from), from, count, driveClass));
            }
        } else if (format != null) {
            throw new UsageError("--format is the format of --from, which is missing");
        } else if (size == null) {
            throw new UsageError("pass SIZE or --from IMAGE");
        } else {
            VolumeCalls.Demand demand = new VolumeCalls.Demand(name, 0, size.count(), count, driveClass);
            EncryptionKey key = key(client);
            print(key == null ? client.create(demand) : new VolumeEncryption(client, key).create(demand, _ -> {}));
        }
    }

    private VolumeStatus copy(ClusterClient client, Gate source, String path, int count, @Nullable String ofClass)
            throws IOException, InterruptedException {
        long needed = source.size();
        long bytes = size == null ? Math.ceilDiv(needed, SECTOR_BYTES) * SECTOR_BYTES : size.count();
        if (bytes < needed) {
            throw new IOException(
                    "cannot create %s: %s has %d bytes, which is more than SIZE; pass a larger SIZE, or none"
                            .formatted(Names.quote(name), path, needed));
        }
        SpaceEstimate space = new SpaceEstimate();
        space.add(name, source, bytes, count, ofClass);
        var _ = space.check(client, false, this::printProgress);
        VolumeClient.Importer importer = export -> ImageCopy.run(source, path, export, this::printProgress);
        EncryptionKey key = key(client);
        return key == null
                ? client.create(space.demand(name), null, importer)
                : new VolumeEncryption(client, key).create(space.demand(name), importer);
    }

    /// Returns the plain text of an image that may be a copy of an encrypted replica, or its restored backup.
    private Gate decrypted(Gate image, String path) throws IOException {
        if (!ThinMark.isOn(image)) {
            return image;
        }
        EncryptionKey key = keyFile.read(List.of());
        if (key == null) {
            throw new IOException(
                    "cannot create %s: %s is encrypted; pass its --key-file".formatted(Names.quote(name), path));
        }
        DiskEncryption encryption = new DiskEncryption(path, key);
        encryption.check(image);
        return Gate.readOnly(encryption.layer(image));
    }

    /// Returns the key, whose file is created if it is missing; null for a plain volume.
    private @Nullable EncryptionKey key(ClusterClient client) throws IOException, InterruptedException {
        if (keyFile.file() == null) {
            return null;
        }
        ClusterStatus status = client.status();
        return keyFile.readOrCreate(status.storageHosts().stream()
                .filter(host -> host.name().equals(status.host()))
                .flatMap(host -> host.drives().stream())
                .map(drive -> Path.of(drive.path(), name))
                .toList());
    }

    /// Opens the export of a snapshot on the host that has reported a volume's status.
    static OpenImage openSnapshot(VolumeStatus volume, String export) throws IOException {
        return open(new NbdUri(NbdUri.parse(volume.export()).address(), export).format(), "raw");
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
