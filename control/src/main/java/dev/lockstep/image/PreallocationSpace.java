package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.qcow2.create.ImageSize;
import dev.lockstep.block.qcow2.create.Preallocation;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/// Checks that a preallocated image fits, before the files that it replaces are emptied.
final class PreallocationSpace {
    /// The needs of the files on one file system.
    ///
    /// @param bytes what they need beyond the space that they have
    private record Need(Path file, File place, long bytes) {}

    private final Map<Object, Need> byFileSystem = new HashMap<>();
    private boolean hasData;

    private PreallocationSpace() {}

    /// Fails if some of the files has data to lose, and a file system is too small.
    ///
    /// @param files each receives a copy of the image
    static void require(NewImage image, List<Path> files) throws IOException {
        PreallocationSpace space = new PreallocationSpace();
        switch (image) {
            case NewRaw raw when raw.preallocation() != NewRaw.Preallocation.OFF -> space.add(files, raw.bytes());
            case NewLuks luks
            when luks.preallocation() != NewRaw.Preallocation.OFF ->
                space.add(files, luks.bytes() + LuksVolume.OVERHEAD_BYTES);
            case NewQcow2(var options, var _, var _, var _)
            when options.preallocation() != Preallocation.OFF -> {
                ImageSize size = ImageSize.of(options);
                long data = options.preallocation() == Preallocation.METADATA ? 0 : size.data();
                String dataFile = options.dataFile();
                space.add(files, size.metadata() + (dataFile == null ? data : 0));
                space.add(
                        dataFile == null || ImageName.hasProtocol(dataFile) ? List.of() : List.of(Path.of(dataFile)),
                        data);
            }
            default -> {}
        }
        for (Need need : space.hasData ? space.byFileSystem.values() : List.<Need>of()) {
            long free = FileCalls.call(() -> freeBytes(need.place));
            if (need.bytes > free) {
                throw new BlockException(
                        Kind.NO_SPACE,
                        ("cannot preallocate %s: No space left on device; %d more bytes are needed."
                                        + " Free space, or omit preallocation")
                                .formatted(need.file, need.bytes - free));
            }
        }
    }

    private void add(List<Path> files, long bytes) throws IOException {
        for (Path file : files) {
            boolean exists = FileCalls.call(() -> Files.isRegularFile(file));
            Path place = exists ? file : file.toAbsolutePath().resolveSibling(".");
            if (exists || FileCalls.call(() -> Files.notExists(file) && Files.isDirectory(place))) {
                long allocated = exists ? allocatedBytes(file) : 0;
                hasData |= allocated > 0;
                byFileSystem.merge(
                        FileCalls.call(() -> Files.getAttribute(place, "unix:dev")),
                        new Need(file, place.toFile(), bytes - allocated),
                        (one, other) -> new Need(one.file, one.place, one.bytes + other.bytes));
            }
        }
    }

    private static long allocatedBytes(Path path) throws BlockException {
        try (FileDevice file = FileDevice.open(FileOptions.of(path).asReadOnly().with(FileOptions.Locking.OFF))) {
            return file.allocatedBytes();
        }
    }

    /// Some file systems report no size, and root may use the reserved blocks.
    private static long freeBytes(File place) {
        if (place.getTotalSpace() == 0 || !storesEveryBlock(place)) {
            return Long.MAX_VALUE;
        }
        return "root".equals(System.getProperty("user.name")) ? place.getFreeSpace() : place.getUsableSpace();
    }

    /// Btrfs, ZFS and remote file systems may compress zeroes, and so hold more than their free space.
    private static boolean storesEveryBlock(File place) {
        try {
            return Files.getFileStore(place.toPath()).type().matches("ext[234]|xfs|tmpfs|overlay");
        } catch (IOException _) {
            return false;
        }
    }
}
