package dev.lockstep.block.overlay;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.overlay.MapHeader.Name;
import java.io.File;
import java.io.IOException;
import java.nio.file.Path;
import java.util.UUID;

/// Ties an overlay's map to the block device that holds its data, whose name may later mean another device.
public final class DataDevice {
    /// Marks a map's identifier as that of a device. It is stored as `BLOCKDEV`.
    private static final long MARK = 0x5645444b434f4c42L;

    private DataDevice() {}

    /// Returns the identifier of a block device, or [Name#NONE] for a file, an export or an anonymous device.
    public static Name identify(String file) throws BlockException {
        try {
            String identity = file.isEmpty() ? "" : FileCalls.call(() -> ImageIdentity.of(Path.of(file)));
            UUID hash = UUID.nameUUIDFromBytes(identity.getBytes(UTF_8));
            return ImageIdentity.isOfDevice(identity)
                    ? new Name(hash.getMostSignificantBits(), hash.getLeastSignificantBits(), MARK)
                    : Name.NONE;
        } catch (IOException e) {
            throw new BlockException(Kind.IO, "cannot identify %s: %s".formatted(file, e.getMessage()), e);
        }
    }

    /// Fails if the map belongs to another device than the open data file. One without a path, such as a passed
    /// descriptor, is accepted.
    public static void check(String map, MapHeader header, String file) throws BlockException {
        if (header.name().number() == MARK
                && new File(file).exists()
                && !identify(file).equals(header.name())) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot open the overlay %s: %s is not the device on which it was created. Name that device with"
                                    + " the option data-file. If you have copied the data to this one, run: lockstep io"
                                    + " -c flush --image-opts driver=overlay,adopt-data=on,file.filename=%1$s,"
                                    + "data-file.driver=file,data-file.filename=%2$s")
                            .formatted(map, file));
        }
    }
}
