package dev.lockstep.block.quorum.state;

import static dev.lockstep.block.quorum.state.StateLayout.BITMAP_AT;
import static dev.lockstep.block.quorum.state.StateLayout.SLOT_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// One state file, as [StateLayout] divides it. It is allocated in advance, so that it can be updated on a full file
/// system. One thread at a time does its I/O.
///
/// @hidden
public final class StateCopy extends Participant {
    private static final int PAGE_BYTES = 4096;

    /// The contents of a state file.
    ///
    /// @param record null if no slot is intact
    /// @param self see [StateRecord.Slot]
    /// @param marked the ranges of the write-intent bitmap; null if that is damaged, or the quorum was stopped
    /// @param isOtherFile whether the file has data, and no sign of being a state file
    public record Contents(
            @Nullable StateRecord record,
            long self,
            @Nullable RangeSet marked,
            boolean isOtherFile) {
        public static final Contents NONE = new Contents(null, 0, null, false);

        /// Returns what changes whenever a server stores the file.
        private List<Object> progress() {
            return List.of(record == null ? 0 : record.sequence(), marked == null ? List.of() : marked.runs());
        }
    }

    /// Whether the file has received every update since it was opened.
    public volatile boolean isCurrent;

    /// Whether the file had an intact record when it was read.
    public volatile boolean wasFound;

    /// Whether the file was missing when it was read. Any other may hold a record that is out of reach.
    public volatile boolean wasAbsent;

    private final @Nullable ImageSite site;
    private final String child;
    private final IoPool pool = new IoPool();
    private volatile @Nullable BlockDevice file;
    private volatile int nextSlot;

    /// What [#read] has found, until the file is first locked.
    private volatile @Nullable Contents unlocked;

    /// @param site null for the file of an export that is not connected
    /// @param child names the file if there is no site
    public StateCopy(@Nullable ImageSite site, String child) {
        this.site = site;
        this.child = child;
        offline = new BlockException(Kind.GONE, "its child is missing");
    }

    private ImageSite site() throws BlockException {
        if (site == null) {
            throw new BlockException(Kind.GONE, child + " is not connected");
        }
        return site;
    }

    /// Reads the file, which need not exist, without locking it.
    public Contents read() throws IOException {
        try (BlockDevice device = site().readState()) {
            wasAbsent = device == null;
            Contents found = device == null ? Contents.NONE : readSlots(device);
            unlocked = found;
            return found;
        }
    }

    private Contents readSlots(BlockDevice device) throws IOException {
        StateRecord.Slot newest = null;
        BlockException unreadable = null;
        for (int slot = 0; slot < 2; slot++) {
            ByteBuffer bytes;
            try {
                bytes = StateLayout.read(device, (long) slot * SLOT_BYTES, SLOT_BYTES);
            } catch (BlockException e) {
                unreadable = e;
                continue;
            }
            StateRecord.Slot found = StateRecord.decode(bytes);
            if (found != null
                    && (newest == null
                            || found.record().sequence() > newest.record().sequence())) {
                newest = found;
                wasFound = true;
                nextSlot = 1 - slot;
            }
        }
        if (newest != null) {
            StateRecord record = newest.record();
            return new Contents(record, newest.self(), record.inUse() ? readMarks(device, record) : null, false);
        } else if (unreadable != null) {
            throw unreadable;
        }
        return new Contents(null, 0, null, StateLayout.isOtherFile(device));
    }

    private @Nullable RangeSet readMarks(BlockDevice device, StateRecord record) {
        long length = WriteIntentFile.fileBytes(record.bitmapDiskBytes());
        if (length > device.size() - BITMAP_AT) {
            return null;
        }
        try (MemoryDevice image = new MemoryDevice(toString(), length)) {
            image.write(0, StateLayout.read(device, BITMAP_AT, Math.toIntExact(length)), WriteFlag.NONE);
            WriteIntentFile bitmap = WriteIntentFile.open(image, record.bitmapDiskBytes());
            RangeSet marked = RangeSet.of(record.bitmapDiskBytes(), Long.MAX_VALUE);
            for (long at = bitmap.nextMarked(0); at < bitmap.regions(); at = bitmap.nextMarked(at + 1)) {
                marked.add(at * WriteIntentFile.REGION_BYTES, (at + 1) * WriteIntentFile.REGION_BYTES);
            }
            return bitmap.baseline().equals(record.baseline()) ? marked : null;
        } catch (BlockException _) {
            return null;
        }
    }

    /// Opens and locks the file, and creates it if necessary. Fails as for a lock if it has changed since it was read.
    public void open(long bitmapBytes, int writer) throws IOException {
        close();
        BlockDevice locked = site().openState(BITMAP_AT + bitmapBytes, writer);
        file = locked;
        Contents before = unlocked;
        if (before != null && !readSlots(locked).progress().equals(before.progress())) {
            close();
            throw FileErrors.lockConflict(
                    "another server has written %s meanwhile. Stop that server, and try again".formatted(this));
        }
        unlocked = null;
    }

    /// Fails if the open file has been deleted.
    public void check() throws IOException {
        site().checkState();
    }

    /// Durably writes a part of the bitmap, and the record unless that is empty.
    public void write(ByteBuffer record, long bitmapOffset, ByteBuffer bitmap) throws BlockException {
        // All calls share one thread of the pool, because a guest's first write to a region waits for them.
        pool.<@Nullable Void>call(() -> {
            writeInTurn(record, bitmapOffset, bitmap);
            return null;
        });
    }

    private void writeInTurn(ByteBuffer record, long bitmapOffset, ByteBuffer bitmap) throws BlockException {
        Gate gate = new Gate(Objects.requireNonNull(file));
        ByteBuffer pages = ByteBuffer.allocate(Math.ceilDiv(record.remaining(), PAGE_BYTES) * PAGE_BYTES)
                .put(record.duplicate())
                .clear();
        // The first record takes over the marks of the previous bitmap, so it must be durable before they are erased.
        // It also displaces the record of another quorum from both slots.
        Set<WriteFlag> flags = isCurrent ? WriteFlag.NONE : WriteFlag.DURABLE;
        gate.write((long) nextSlot * SLOT_BYTES, pages.duplicate(), flags);
        gate.write(BITMAP_AT + bitmapOffset, bitmap.duplicate(), WriteFlag.DURABLE);
        if (record.hasRemaining()) {
            // The second slot guards against damage to the first. It is not flushed, so the next store begins with it.
            int second = 1 - nextSlot;
            nextSlot = second;
            gate.write((long) second * SLOT_BYTES, pages.duplicate(), flags);
        }
    }

    public boolean hasNameOf(StateCopy other) {
        return toString().equals(other.toString());
    }

    public void close() throws BlockException {
        BlockDevice open = file;
        file = null;
        isCurrent = false;
        if (open != null) {
            open.close();
        }
    }

    @Override
    public String toString() {
        return site == null ? child : site.toString();
    }
}
