package dev.lockstep.block.file;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;

/// Identifies a file by its inode number and its time of birth, and a block device as [DeviceIdentity] does.
public final class ImageIdentity {
    private static final Pattern DEVICE_NUMBER = Pattern.compile("\\(dev=\\p{XDigit}+,");

    /// Begins a line with the UUID of a partition. It distinguishes partitions, but a copied partition table repeats
    /// it.
    public static final String PARTITION = "partition ";

    static final String DEVICE = "device ";

    private ImageIdentity() {}

    /// Returns a line with the path of an image, and then the lines that identify it, if there are any.
    public static List<String> lines(Path disk) throws IOException {
        String place = "disk " + disk.toAbsolutePath().normalize();
        if (Files.isRegularFile(disk)) {
            BasicFileAttributes file = Files.readAttributes(disk, BasicFileAttributes.class);
            return List.of(place, "file " + file.fileKey(), "made " + file.creationTime());
        }
        Optional<String> line =
                Files.exists(disk) ? DeviceIdentity.HOST.line(DeviceIdentity.number(disk)) : Optional.empty();
        return line.map(it -> List.of(place, it)).orElse(List.of(place));
    }

    /// Returns a text that differs between two images, and is the same after a reboot. It is the path if nothing else
    /// identifies the image.
    public static String of(Path image) throws IOException {
        List<String> lines = lines(image);
        boolean isDated = lines.size() > 2 && reportsBirthTime(image);
        return lines.size() == 1
                ? lines.getFirst()
                : withoutDeviceNumber(lines.get(1)) + (isDated ? ", " + lines.get(2) : "");
    }

    /// Whether a result of [#of] identifies a block device.
    public static boolean isOfDevice(String identity) {
        return identity.startsWith(DEVICE) || identity.startsWith(PARTITION);
    }

    /// Whether the file system of a regular file has times of birth. Otherwise Java reports modification times instead.
    public static boolean reportsBirthTime(Path file) throws IOException {
        return Posix.hasBirthTime(file.toRealPath().toString());
    }

    /// Removes the device number from a line, because it may change at a reboot.
    public static String withoutDeviceNumber(String line) {
        return DEVICE_NUMBER.matcher(line).replaceFirst("(");
    }
}
