package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.intent.WriteIntentFile;
import java.io.Closeable;
import java.nio.file.Path;
import java.util.UUID;

/// The file of a write-intent bitmap: a durable record of the regions in which a disk may differ from its replica.
///
/// @deprecated the pair and the agent manage this file themselves
@Deprecated
public final class RegionLog implements Closeable {
    /// The size of a region.
    public static final int REGION_BYTES = WriteIntentFile.REGION_BYTES;

    /// The baseline of a log that refers to no replica.
    public static final UUID NOTHING = WriteIntentFile.NOTHING;

    private final WriteIntentFile file;

    private RegionLog(WriteIntentFile file) {
        this.file = file;
    }

    /// Opens a disk's log, or creates one with all regions marked.
    ///
    /// @param starts the offsets of the second and later disks, if several are concatenated
    public static RegionLog open(Path path, long diskBytes, long... starts) throws BlockException {
        return new RegionLog(WriteIntentFile.open(path, diskBytes, starts));
    }

    /// Opens a log on a device, and takes ownership of the device.
    public static RegionLog open(BlockDevice file, long diskBytes, long... starts) throws BlockException {
        return new RegionLog(WriteIntentFile.open(file, diskBytes, starts));
    }

    /// Returns the generation of the replica to which the marks refer.
    public UUID baseline() {
        return file.baseline();
    }

    /// Marks all regions and switches to another generation.
    public void rebase(UUID copy) throws BlockException {
        file.rebase(copy);
    }

    /// Drops the baseline.
    public void disown() throws BlockException {
        file.disown();
    }

    /// Clears all marks and sets the baseline.
    public void settle(UUID copy) throws BlockException {
        file.settle(copy);
    }

    /// Returns the number of regions.
    public long regions() {
        return file.regions();
    }

    /// Returns the first marked region at or after `from`, or [#regions] if there is none.
    public long nextMarked(long from) {
        return file.nextMarked(from);
    }

    /// Marks a range that is about to be written, if that needs no I/O.
    public boolean markNow(long offset, long length) {
        return file.markNow(offset, length);
    }

    /// Durably marks a range that is about to be written.
    public void mark(long offset, long length) throws BlockException {
        file.mark(offset, length);
    }

    /// Whether a region has not been written since the previous call for it.
    public boolean rests(long region) {
        return file.isIdle(region);
    }

    /// Clears the mark of a region that is in sync.
    public void clear(long region) {
        file.clear(region);
    }

    /// Stores the cleared marks.
    public void flush() throws BlockException {
        file.flush();
    }

    @Override
    public void close() throws BlockException {
        file.close();
    }
}
