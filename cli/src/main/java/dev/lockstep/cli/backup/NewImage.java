package dev.lockstep.cli.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.colo.Closing;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A qcow2 image that is being written. Closing it closes its file and its backing chain.
final class NewImage implements AutoCloseable {
    private static final int SECTOR_BYTES = 512;

    private final Closing resources = new Closing();
    private final Gate disk;

    /// Creates the image.
    ///
    /// @param sizeBytes the size of the disk; qcow2 rounds it up to whole sectors
    /// @param backing the name of the backing file in the same directory, or null
    NewImage(RepositoryFiles files, Path path, long sizeBytes, @Nullable String backing) throws IOException {
        try {
            Gate below = backing == null
                    ? null
                    : resources
                            .add(Repository.openImage(path.resolveSibling(backing)))
                            .connect(true);
            Gate file = new Gate(resources.add(files.create(path)));
            CreateOptions options = CreateOptions.of(Math.ceilDiv(sizeBytes, SECTOR_BYTES) * SECTOR_BYTES);
            Qcow2Creator.create(file, null, backing == null ? options : options.withBacking(backing, "qcow2"));
            BlockDevice image = resources.add(Qcow2Device.open(file, below, null, Qcow2Options.DEFAULTS, false));
            disk = new Gate(backing == null ? new SkipZeroes(image) : image);
        } catch (IOException | RuntimeException e) {
            try (resources) {
                throw e;
            }
        }
    }

    /// Returns the disk. Each range is written at most once, and the writer flushes at the end.
    Gate disk() {
        return disk;
    }

    @Override
    public void close() throws IOException {
        resources.close();
    }

    /// Keeps holes from taking space in the tables of an image that already reads as zeroes.
    private static final class SkipZeroes extends FilterDevice {
        SkipZeroes(BlockDevice image) {
            super(image);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) {}
    }
}
