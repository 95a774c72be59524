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

/// The formats of images. A new one is a [DiskFormat] in a package of its own, and a line here.
public final class Formats {
    private static final List<DiskFormat> ALL = List.of(
            new ParallelsFormat(),
            new QcowFormat(),
            new VdiFormat(),
            new VhdFormat(),
            new VhdxFormat(),
            new VmdkFormat());

    /// Those that do more than a [DiskFormat] can say.
    private static final List<String> OWN = List.of("luks", "overlay", "qcow2", "qed");

    private Formats() {}

    /// The format of a name, or null.
    public static @Nullable DiskFormat find(String name) {
        return ALL.stream()
                .filter(format -> format.name().equals(name))
                .findFirst()
                .orElse(null);
    }

    /// Whether a driver is a format of images, which lie in a file.
    public static boolean isFormat(String driver) {
        return OWN.contains(driver) || find(driver) != null;
    }

    /// Whether a driver is a format whose images can be made above a backing file.
    public static boolean isLayered(String driver) {
        DiskFormat format = find(driver);
        return format == null
                ? OWN.contains(driver) && !driver.equals("luks")
                : format.settings().stream().anyMatch(setting -> setting.name().equals("backing_file"));
    }

    /// All of them, for people.
    public static List<String> names() {
        return Stream.concat(OWN.stream(), ALL.stream().map(DiskFormat::name))
                .sorted()
                .toList();
    }

    static List<DiskFormat> all() {
        return ALL;
    }
}
