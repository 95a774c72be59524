package dev.lockstep.cli.quorum;

import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.cli.quorum.host.Child;
import dev.lockstep.cli.quorum.host.NewDisk;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.image.UserObjects;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Examines the children of a new quorum that this host can reach, and creates the missing ones.
final class FirstImages {
    private static final Inherited READING = Inherited.NOTHING.withReadOnly(true);

    private final List<Child> reachable;
    private final boolean hasOtherHosts;
    private final @Nullable Long wantedBytes;
    private final @Nullable EncryptionKey key;
    private final int headerBytes;
    private final List<Child> withData = new ArrayList<>();
    private @Nullable String format;
    private long childBytes;

    /// @param format null to detect it
    /// @param wantedBytes the size of the disk; null for that of the children
    /// @param key null if the disk is not encrypted
    FirstImages(
            List<Child> children,
            String host,
            @Nullable String format,
            @Nullable Long wantedBytes,
            @Nullable EncryptionKey key) {
        reachable = children.stream()
                .filter(it -> it.isOn(host) || it.host().isEmpty())
                .toList();
        hasOtherHosts = reachable.size() < children.size();
        this.format = format;
        this.wantedBytes = wantedBytes;
        this.key = key;
        headerBytes = KeyTag.of(key).headerBytes();
    }

    String format() {
        return Objects.requireNonNullElse(format, "raw");
    }

    /// Returns the size of each child.
    long childBytes() {
        return childBytes;
    }

    /// Returns the child whose data the quorum adopts.
    Optional<String> source() {
        return withData.stream().map(Child::location).findFirst();
    }

    void prepare(HostSetup setup) throws IOException {
        long smallest = examine();
        long diskBytes = withData.isEmpty() ? -1 : inspectFormat(withData.getFirst());
        if (hasOtherHosts) {
            NewDisk.requireRaw(format());
        }
        NewDisk.requireEqualData(locations(reachable), locations(withData));
        if (withData.isEmpty() && !format().equals("raw")) {
            childBytes = createFormat(setup);
        } else {
            childBytes = withData.isEmpty() && (wantedBytes != null || smallest == 0) ? requireSize() : smallest;
        }
        for (Child child : reachable) {
            if (!child.host().isEmpty()) {
                setup.createIfMissing(Path.of(child.location()), childBytes);
            }
        }
        long found = NewDisk.requireCopies(locations(reachable));
        diskBytes = format().equals("raw") ? found : diskBytes;
        if (wantedBytes != null && diskBytes >= 0 && diskBytes - headerBytes != wantedBytes) {
            throw new IOException(
                    "the existing children give the disk %d bytes, not %d. Omit --size; `lockstep quorum resize` can grow it later"
                            .formatted(diskBytes - headerBytes, wantedBytes));
        }
    }

    private static List<String> locations(List<Child> children) {
        return children.stream().map(Child::location).toList();
    }

    private static boolean isMissing(Child child) {
        return !child.host().isEmpty() && Files.notExists(Path.of(child.location()));
    }

    /// Finds the children with data, and returns their smallest size, or else that of the blank ones, or else 0.
    private long examine() throws IOException {
        List<Long> blankSizes = new ArrayList<>();
        List<Long> dataSizes = new ArrayList<>();
        for (Child child : reachable.stream().filter(it -> !isMissing(it)).toList()) {
            // It is opened for writing, so that this fails if the image is in use or mounted.
            try (OpenImage image = ExclusiveDevices.claimingOnOpen(
                    () -> OpenImage.open(QuorumTree.child(child.location()), Inherited.NOTHING, Drivers.all()))) {
                Gate disk = image.connect(true);
                boolean isBlank = isBlank(disk, child);
                (isBlank ? blankSizes : dataSizes).add(disk.size());
                if (!isBlank) {
                    withData.add(child);
                }
            }
        }
        return (withData.isEmpty() ? blankSizes : dataSizes)
                .stream().min(Long::compare).orElse(0L);
    }

    private static boolean isBlank(Gate disk, Child child) {
        try {
            new BlankCheck(false, "").requireZeroes(disk, child.location(), 0, disk.size());
            return true;
        } catch (IOException _) {
            // A child that cannot be read counts as having data, and so is not overwritten.
            return false;
        }
    }

    /// Detects the format unless it is given, checks the key, and returns the size of the stored disk.
    private long inspectFormat(Child child) throws IOException {
        try (OpenImage image = OpenImage.open(new ImageSpec(child.location(), format, false), READING, Drivers.all())) {
            if (format == null) {
                format = image.image().driver().matches("file|host_device|nbd")
                        ? "raw"
                        : image.image().driver();
            }
            if (!Set.of("file").containsAll(image.image().children().keySet())) {
                throw new IOException(
                        "%s has data in another file, such as a backing file, which the quorum would not copy. Convert it to one file with `lockstep img convert`"
                                .formatted(child.location()));
            }
            Gate disk = image.connect(true);
            if (key == null) {
                DiskEncryption.requirePlain(disk, child.location());
            } else {
                new DiskEncryption(child.location(), key).check(disk);
            }
            return disk.size();
        }
    }

    private long requireSize() throws IOException {
        if (wantedBytes == null) {
            throw new IOException("no child on this host shows the size of the disk. Pass --size");
        }
        return wantedBytes + headerBytes;
    }

    /// Writes a new image into a missing child, and returns the size of its file.
    private long createFormat(HostSetup setup) throws IOException {
        String file = reachable.stream()
                .filter(FirstImages::isMissing)
                .map(Child::location)
                .findFirst()
                .orElseThrow(() ->
                        new IOException("no child is a %s image. Create it in one of them with `lockstep img create`"
                                .formatted(format)));
        NewImage image = NewImage.of(
                new NewImage.Request(format(), List.of(), requireSize(), null, null),
                new NewImage.Unchecked(file, UserObjects.parse(List.of())));
        setup.onFailure(NewFile.of(file, Inherited.NOTHING).create(image)::run);
        return Files.size(Path.of(file));
    }
}
