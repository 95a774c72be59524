package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.rejection;

import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.csi.wire.Csi.VolumeCapability.Mode;
import io.grpc.Status;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// The ways of using a volume that the driver supports, and the sizes that they need.
final class Access {
    static final long DEFAULT_BYTES = 1L << 30;

    private static final Set<Mode> MODES = Set.of(
            Mode.SINGLE_NODE_WRITER,
            Mode.SINGLE_NODE_READER_ONLY,
            Mode.SINGLE_NODE_SINGLE_WRITER,
            Mode.SINGLE_NODE_MULTI_WRITER);

    private static final long BLOCK_BYTES = 4096;
    private static final long SIZE_BYTES_MAX = 1L << 60;

    /// A smaller ext4 would have no journal.
    private static final long EXT4_BYTES_MIN = 8 << 20;

    /// `mkfs.xfs` rejects a smaller device.
    private static final long XFS_BYTES_MIN = 300 << 20;

    private Access() {}

    /// Rejects a list that is empty or has an incomplete capability, and returns why one is not supported.
    static Optional<String> obstacle(List<Csi.VolumeCapability> capabilities) {
        if (capabilities.isEmpty()
                || capabilities.stream()
                        .anyMatch(it -> !(it.hasBlock() || it.hasMount())
                                || it.getAccessMode().getMode() == Mode.UNKNOWN)) {
            throw rejection(
                    Status.INVALID_ARGUMENT, "the request needs a volume capability with an access type and a mode");
        }
        for (Csi.VolumeCapability capability : capabilities) {
            Mode mode = capability.getAccessMode().getMode();
            if (!MODES.contains(mode)) {
                return Optional.of(
                        "the access mode %s is not supported, because one node at a time holds a volume; choose a single-node mode, such as ReadWriteOnce"
                                .formatted(mode.name()));
            }
            String type = capability.getMount().getFsType();
            if (!Set.of("", "ext4", "xfs").contains(type)) {
                return Optional.of(
                        "the file system %s is not supported; choose ext4 or xfs".formatted(Names.quote(type)));
            }
        }
        return Optional.empty();
    }

    /// Rejects capabilities that are incomplete, or with a status those that are not supported.
    static void require(List<Csi.VolumeCapability> capabilities, Status status) {
        obstacle(capabilities).ifPresent(it -> {
            throw rejection(status, it);
        });
    }

    /// Returns the size of the smallest volume that has all capabilities.
    static long minimumBytes(List<Csi.VolumeCapability> capabilities) {
        return capabilities.stream()
                .filter(Csi.VolumeCapability::hasMount)
                .mapToLong(it -> it.getMount().getFsType().equals("xfs") ? XFS_BYTES_MIN : EXT4_BYTES_MIN)
                .max()
                .orElse(BLOCK_BYTES);
    }

    static boolean admits(Csi.CapacityRange range, long bytes) {
        return bytes >= range.getRequiredBytes() && (range.getLimitBytes() == 0 || bytes <= range.getLimitBytes());
    }

    /// Returns the size for a range.
    ///
    /// @param usualBytes the size if the range has no lower bound, and its limit permits
    static long size(Csi.CapacityRange range, long minimumBytes, long usualBytes) {
        long required = range.getRequiredBytes();
        long limit = range.getLimitBytes() == 0 ? SIZE_BYTES_MAX : range.getLimitBytes();
        if (required < 0 || limit < 0) {
            throw rejection(Status.INVALID_ARGUMENT, "the capacity range must not be negative");
        }
        long size = Math.max(
                minimumBytes,
                required == 0
                        ? Math.min(usualBytes, limit / BLOCK_BYTES * BLOCK_BYTES)
                        : Math.ceilDiv(Math.min(required, SIZE_BYTES_MAX), BLOCK_BYTES) * BLOCK_BYTES);
        if (!admits(range, size)) {
            throw rejection(
                    Status.OUT_OF_RANGE,
                    "the volume needs at least %d bytes, in blocks of %d, and can have at most 1 EiB; change the capacity range"
                            .formatted(minimumBytes, BLOCK_BYTES));
        }
        return size;
    }
}
