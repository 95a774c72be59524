package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.compress.CompressDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qcow2.layout.CompressionType;
import java.io.IOException;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A qcow2 image that is to be added to a repository, or to replace one of its images.
///
/// @param file the name that it gets once it is committed
/// @param sizeBytes the size of the disk; qcow2 rounds it up to whole sectors
/// @param backing the name of its backing file, or null
/// @hidden
public record NewImage(
        String file, long sizeBytes, @Nullable String backing, boolean compressed, boolean encrypted) {
    public static final int CLUSTER_BYTES = CreateOptions.CLUSTER_SIZE_DEFAULT;

    /// Creates the image under a temporary name, and returns its disk. The caller writes each range at most once,
    /// and flushes at the end.
    ///
    /// @param resources receives the image and its backing chain, for closing
    public Gate create(Repository repository, Closer resources) throws IOException {
        Gate below = backing == null ? null : repository.openChain(backing, resources);
        EncryptionKey key = encrypted ? repository.key(file) : null;
        Gate storage = new Gate(resources.add(repository.createTemporary(file)));
        Qcow2Creator.create(storage, null, options(key));
        BlockDevice image = resources.add(Qcow2Device.open(
                storage, below, null, key == null ? Qcow2Options.DEFAULTS : key.unlock(storage), false));
        BlockDevice target = compressed ? new CompressDevice(new Gate(image)) : image;
        return new Gate(backing == null ? new SkipZeroes(target) : target);
    }

    private CreateOptions options(@Nullable EncryptionKey key) {
        return new CreateOptions(
                sizeBytes,
                3,
                CLUSTER_BYTES,
                CreateOptions.REFCOUNT_BITS_DEFAULT,
                backing,
                backing == null ? null : "qcow2",
                false,
                false,
                compressed ? CompressionType.ZSTD : CompressionType.DEFLATE,
                null,
                false,
                Preallocation.OFF,
                key == null ? null : key.slot());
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
