package dev.lockstep.colo;

import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// An open disk of a pair.
///
/// @deprecated use [OpenImage]
@Deprecated
public final class PairDisk implements AutoCloseable {
    private final OpenImage image;
    private final Gate gate;

    private PairDisk(OpenImage image) {
        this.image = image;
        gate = image.connect(false);
    }

    /// Opens a disk for writing.
    ///
    /// @param format the image format, or null to probe it
    public static PairDisk open(Path disk, @Nullable String format) throws IOException {
        OpenImage image = ExclusiveDevices.claimingOnOpen(() -> OpenImage.open(
                new Disks.Disk("", disk.toString(), format).tree(), Inherited.NOTHING.withUnmap(true), Drivers.all()));
        image.warnOfGuesses();
        return new PairDisk(image);
    }

    /// Returns the gate for requests to the disk.
    public Gate gate() {
        return gate;
    }

    /// Returns the name of the image format.
    public String format() {
        String driver = image.image().driver();
        return driver.equals("file") || driver.equals("host_device") ? "raw" : driver;
    }

    @Override
    public void close() throws IOException {
        image.close();
    }
}
