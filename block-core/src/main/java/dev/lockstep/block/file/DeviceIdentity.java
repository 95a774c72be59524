package dev.lockstep.block.file;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// Identifies a block device by facts that Linux reports, and that depend on neither its name nor its number.
///
/// State files contain these texts, so the text of a device must not change between releases.
///
/// @param root the directory that contains `sys`, `proc` and `run`
record DeviceIdentity(Path root) {
    static final DeviceIdentity HOST = new DeviceIdentity(Path.of("/"));

    /// The sysfs files that identify a logical volume, or a SCSI, NVMe or virtual disk.
    private static final List<String> SERIALS = List.of("dm/uuid", "wwid", "device/wwid", "serial", "device/serial");

    /// Returns the line that identifies a device, if anything does.
    ///
    /// @param number the major and the minor number, with a colon between them
    Optional<String> line(String number) {
        Path device = root.resolve("sys/dev/block").resolve(number);
        return identify(device)
                .map(ImageIdentity.DEVICE::concat)
                .or(() -> partitionUuid(device, number).map(ImageIdentity.PARTITION::concat));
    }

    private Optional<String> identify(Path device) {
        return SERIALS.stream()
                .flatMap(name -> read(device, name).stream())
                .findFirst()
                .or(() -> partition(device))
                .or(() -> array(device))
                .or(() -> loop(device));
    }

    /// A partition keeps its first sector when it grows or is renumbered.
    private Optional<String> partition(Path device) {
        return read(device, "start")
                .flatMap(start -> identify(device.resolve("..")).map(disk -> disk + " from sector " + start));
    }

    /// The kernel knows a lasting UUID only for an array with its own superblock.
    private static Optional<String> array(Path device) {
        return read(device, "md/metadata_version")
                .filter(version -> Character.isDigit(version.charAt(0)))
                .flatMap(_ -> read(device, "md/uuid"))
                .map("md "::concat);
    }

    private Optional<String> loop(Path device) {
        return read(device, "loop/backing_file")
                .flatMap(file -> file.endsWith(" (deleted)") ? attachment(device) : backingFile(file))
                .flatMap(file ->
                        read(device, "loop/offset").map(offset -> "loop on %s from byte %s".formatted(file, offset)));
    }

    /// A deleted file does not outlive the attachment, which the kernel numbers within each boot.
    private Optional<String> attachment(Path device) {
        return read(root, "proc/sys/kernel/random/boot_id")
                .flatMap(boot -> read(device, "diskseq").map(number -> "disk %s of boot %s".formatted(number, boot)));
    }

    /// An inode number alone identifies nothing, because a new file may reuse it.
    private Optional<String> backingFile(String name) {
        try {
            Path file = Path.of(name);
            if (!Files.isRegularFile(file)) {
                return identify(root.resolve("sys/dev/block").resolve(number(file)));
            }
            return ImageIdentity.reportsBirthTime(file) ? Optional.of(ImageIdentity.of(file)) : Optional.empty();
        } catch (IOException | InvalidPathException _) {
            return Optional.empty();
        }
    }

    /// Recent kernels report the UUID from the partition table. With older ones, udev has read it.
    private Optional<String> partitionUuid(Path device, String number) {
        return Stream.of(read(device, "uevent"), read(root, "run/udev/data/b" + number))
                .flatMap(text -> text.orElse("").lines())
                .filter(line -> line.matches("(PARTUUID|E:ID_PART_ENTRY_UUID)=(?!0{8}-).+"))
                .map(line -> line.substring(line.indexOf('=') + 1))
                .findFirst();
    }

    /// Some drivers fail the read of an attribute that the device lacks.
    private static Optional<String> read(Path directory, String name) {
        try {
            return Optional.of(Files.readString(directory.resolve(name)).strip())
                    .filter(text -> !text.isEmpty());
        } catch (IOException _) {
            return Optional.empty();
        }
    }

    /// Returns the major and the minor number of a device node.
    static String number(Path node) throws IOException {
        long device = (long) Files.getAttribute(node, "unix:rdev");
        long major = (device >> 8 & 0xfff) | (device >> 32 & ~0xfffL);
        long minor = (device & 0xff) | (device >> 12 & 0xffffff00L);
        return major + ":" + minor;
    }
}
