package dev.lockstep.block.file;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.List;
import java.util.regex.Pattern;

/// Identifies a file by its inode number and its time of birth, and a block device by its serial number.
///
/// @hidden
public final class ImageIdentity {
    private static final Pattern DEVICE_NUMBER = Pattern.compile("\\(dev=\\p{XDigit}+,");

    /// The sysfs files that identify a logical volume, or a SCSI, NVMe or virtual disk.
    private static final List<String> SERIALS = List.of("dm/uuid", "wwid", "device/wwid", "serial", "device/serial");

    private ImageIdentity() {}

    /// Returns a line with the path of an image, and then the lines that identify it, if there are any.
    public static List<String> lines(Path disk) throws IOException {
        String place = "disk " + disk.toAbsolutePath().normalize();
        if (Files.isRegularFile(disk)) {
            BasicFileAttributes file = Files.readAttributes(disk, BasicFileAttributes.class);
            return List.of(place, "file " + file.fileKey(), "made " + file.creationTime());
        }
        for (String name : Files.exists(disk) ? SERIALS : List.<String>of()) {
            Path serial = Path.of("/sys/dev/block", number(disk), name);
            if (Files.isReadable(serial) && !Files.readString(serial).isBlank()) {
                return List.of(place, "device " + Files.readString(serial).strip());
            }
        }
        return List.of(place);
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

    /// Whether the file system of a regular file has times of birth. Otherwise Java reports modification times instead.
    public static boolean reportsBirthTime(Path file) throws IOException {
        return Posix.hasBirthTime(file.toRealPath().toString());
    }

    /// Removes the device number from a line, because it may change at a reboot.
    public static String withoutDeviceNumber(String line) {
        return DEVICE_NUMBER.matcher(line).replaceFirst("(");
    }

    /// Major and minor number, as Linux packs them.
    private static String number(Path disk) throws IOException {
        long device = (long) Files.getAttribute(disk, "unix:rdev");
        long major = (device >> 8 & 0xfff) | (device >> 32 & ~0xfffL);
        long minor = (device & 0xff) | (device >> 12 & 0xffffff00L);
        return major + ":" + minor;
    }
}
