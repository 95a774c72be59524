package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.intent.WriteIntentBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.quorum.state.StateLayout;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Set;

/// The file of a quorum's write-intent bitmap, in memory. The [StateStore] copies its changes to the state files.
final class BitmapImage extends FilterDevice {
    private static final int PAGE_BYTES = 4096;

    /// Consecutive pages of the file.
    record Pages(long offset, ByteBuffer bytes) {}

    /// The size of the disk that the bitmap covers.
    final long diskBytes;

    final WriteIntentBitmap intents;

    private final ClusterBitmap changedPages;
    private final Runnable store;

    /// @param store runs at each flush. It does not fail, because a mark protects no acknowledged write
    BitmapImage(long diskBytes, Runnable store) throws BlockException {
        super(new MemoryDevice(WriteIntentFile.fileBytes(diskBytes)));
        this.diskBytes = diskBytes;
        this.store = store;
        changedPages = new ClusterBitmap(child.size() / PAGE_BYTES);
        // This device does not fail, so the bitmap never disables itself or deletes a file.
        intents = new WriteIntentBitmap(Path.of(""), WriteIntentFile.open(this, diskBytes), diskBytes, _ -> {});
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        child.write(offset, source, flags);
        changedPages.set(offset / PAGE_BYTES);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        return false;
    }

    @Override
    public void flush() {
        store.run();
    }

    /// Returns the pages from the first to the last that has changed since the previous call, and at least one.
    ///
    /// @param isWhole whether to return all
    Pages takeChanges(boolean isWhole) throws BlockException {
        long first = isWhole ? 0 : changedPages.nextSet(0) % changedPages.size();
        long end = isWhole ? changedPages.size() : first + 1;
        for (long page = changedPages.nextSet(first);
                page < changedPages.size();
                page = changedPages.nextSet(page + 1)) {
            changedPages.clear(page);
            end = Math.max(end, page + 1);
        }
        long offset = first * PAGE_BYTES;
        return new Pages(offset, StateLayout.read(this, offset, Math.toIntExact((end - first) * PAGE_BYTES)));
    }
}
