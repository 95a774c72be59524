package dev.lockstep.image;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.posix.DelayedExit;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Finds out whether a source shows the data of a target that is about to be overwritten. NBD does not tell a client
/// what lies behind an export, and a copy has the same data too. The probe therefore changes a few sectors in which
/// both are equal, checks whether the source follows, and restores them.
///
/// It misses a server that caches, decodes or moves the data. A crash can leave a sector changed.
final class AliasProbe {
    private static final int SAMPLES = 16;

    /// A source may be a quorum's child that hangs.
    private static final Duration READ_TIMEOUT = Duration.ofSeconds(5);

    private final AbandonableCalls reads = new AbandonableCalls();
    private final Gate gate;
    private volatile boolean isInterrupted;

    AliasProbe(BlockDevice target) {
        gate = new Gate(target);
    }

    /// Returns one of the sources that shows the target's data, or null.
    ///
    /// @param bytes the length of the range at the target's start that may be written
    @Nullable
    BlockDevice findReader(List<BlockDevice> sources, long bytes) throws BlockException {
        List<BlockDevice> responsive = new ArrayList<>(sources);
        // Writing a partial last sector would extend the file.
        long end = Math.min(bytes, gate.size() - SECTOR_BYTES);
        long step = Math.ceilDiv(end, (long) SAMPLES * SECTOR_BYTES) * SECTOR_BYTES;
        long offset = 0;
        while (!responsive.isEmpty() && !gate.capabilities().readOnly() && offset + SECTOR_BYTES <= end) {
            ByteBuffer old = ByteBuffer.allocate(SECTOR_BYTES);
            try {
                Extent extent = ExtentLimit.first(gate, offset, gate.size() - offset);
                if (extent.kind() != Extent.Kind.DATA) {
                    offset = extent.end();
                    continue;
                }
                gate.read(offset, old.duplicate());
            } catch (BlockException _) {
                // A target need not be readable.
                return null;
            }
            boolean isZero = old.equals(ByteBuffer.allocate(SECTOR_BYTES));
            List<BlockDevice> equal = isZero ? List.of() : having(responsive, offset, old);
            List<BlockDevice> readers = equal.isEmpty() ? equal : following(equal, offset, old);
            if (isInterrupted) {
                throw interrupted();
            }
            if (!readers.isEmpty()) {
                return readers.getFirst();
            }
            offset += step;
        }
        return null;
    }

    /// Returns the sources that show a change of a sector. Restores the sector, also after SIGINT or SIGTERM.
    private List<BlockDevice> following(List<BlockDevice> sources, long offset, ByteBuffer old) throws BlockException {
        ByteBuffer changed =
                ByteBuffer.allocate(SECTOR_BYTES).put(old.duplicate()).flip();
        changed.putLong(0, ~old.getLong(0));
        try (var _ = deferSignals()) {
            try {
                gate.write(offset, changed.duplicate(), WriteFlag.NONE);
                gate.flush();
                return having(sources, offset, changed);
            } finally {
                gate.write(offset, old, WriteFlag.NONE);
                gate.flush();
            }
        }
    }

    private DelayedExit deferSignals() throws BlockException {
        Runnable stop = () -> {
            isInterrupted = true;
            reads.abandon(interrupted());
        };
        try {
            return new DelayedExit(DelayedExit.STOP_TIMEOUT, stop, () -> {});
        } catch (IllegalStateException _) {
            // The process is already exiting.
            throw interrupted();
        }
    }

    private BlockException interrupted() {
        return new BlockException(
                BlockException.Kind.GONE, "cannot write %s: it was interrupted".formatted(gate.description()));
    }

    /// Returns the sources that have a content at an offset, and removes those that fail from the list.
    private List<BlockDevice> having(List<BlockDevice> sources, long offset, ByteBuffer content) {
        List<BlockDevice> found = new ArrayList<>();
        for (BlockDevice source : List.copyOf(sources)) {
            ByteBuffer sector = ByteBuffer.allocate(SECTOR_BYTES);
            try {
                reads.run(READ_TIMEOUT, () -> new Gate(source).read(offset, sector.duplicate()));
                if (sector.equals(content)) {
                    found.add(source);
                }
            } catch (BlockException _) {
                sources.remove(source);
            }
        }
        return found;
    }
}
