package dev.lockstep.block.open;

import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.parallels.ParallelsFormat;
import dev.lockstep.block.qcow.QcowFormat;
import dev.lockstep.block.vdi.VdiFormat;
import dev.lockstep.block.vhd.VhdFormat;
import dev.lockstep.block.vhdx.VhdxFormat;
import dev.lockstep.block.vmdk.VmdkFormat;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The list of image formats. To add one, implement [DiskFormat] in a new package and list it here.
public final class Formats {
    private static final List<DiskFormat> ALL = List.of(
            new ParallelsFormat(),
            new QcowFormat(),
            new VdiFormat(),
            new VhdFormat(),
            new VhdxFormat(),
            new VmdkFormat());

    /// The formats that need more than [DiskFormat] offers and have their own openers.
    private static final List<String> OWN = List.of("luks", "overlay", "qcow2", "qed");

    private Formats() {}

    /// Returns the format with this name, or null.
    public static @Nullable DiskFormat find(String name) {
        return ALL.stream()
                .filter(format -> format.name().equals(name))
                .findFirst()
                .orElse(null);
    }

    /// Returns whether a driver is an image format other than raw.
    public static boolean isFormat(String driver) {
        return OWN.contains(driver) || find(driver) != null;
    }

    /// Returns whether a driver is a format whose images can be created with a backing file.
    public static boolean isLayered(String driver) {
        DiskFormat format = find(driver);
        return format == null
                ? OWN.contains(driver) && !driver.equals("luks")
                : format.settings().stream().anyMatch(setting -> setting.name().equals("backing_file"));
    }

    /// Returns the names of all formats, sorted.
    public static List<String> names() {
        return Stream.concat(OWN.stream(), ALL.stream().map(DiskFormat::name))
                .sorted()
                .toList();
    }

    static List<DiskFormat> all() {
        return ALL;
    }
}
