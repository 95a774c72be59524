package dev.lockstep.block.quorum.state;

import static dev.lockstep.block.quorum.state.StateLayout.BITMAP_AT;
import static dev.lockstep.block.quorum.state.StateLayout.SLOT_BYTES;
import static java.util.Objects.requireNonNull;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// One state file, as [StateLayout] divides it. It is allocated in advance, so that it can be updated on a full file
/// system. One thread at a time does its I/O.
public final class StateCopy extends Participant {
    private static final int PAGE_BYTES = 4096;

    /// The contents of a state file.
    ///
    /// @param record null if no slot is intact
    /// @param self the ID of the child beside which the file lies, or of the server's file; 0 if that is not known
    /// @param marked the ranges of the write-intent bitmap; null if that is damaged, or the quorum was stopped
    public record Contents(
            @Nullable StateRecord record,
            long self,
            @Nullable RangeSet marked) {
        public static final Contents NONE = new Contents(null, 0, null);

        /// Returns what changes whenever a server stores the file.
        private List<Object> progress() {
            return List.of(record == null ? 0 : record.sequence(), marked == null ? List.of() : marked.runs());
        }
    }

    /// Whether the file has received every update since it was opened.
    public volatile boolean isCurrent;

    /// Whether the file had an intact record when it was read.
    public volatile boolean wasFound;

    /// Whether the child goes without the file if it cannot be created: it was missing, and the child has had none.
    public volatile boolean isOptional;

    /// Whether the file has a copy of the checksums.
    public volatile boolean holdsChecksums;

    /// Whether the present store of the state depends on this file.
    public volatile boolean isCounted = true;

    private final @Nullable ImageSite site;
    private final String child;
    private final IoPool pool = new IoPool();
    private volatile @Nullable BlockDevice file;

    /// The checksums of the open file. Other threads use them, so the gate keeps the file open during their calls.
    private volatile @Nullable Gate checksums;

    /// Whether the file is open only for its checksums.
    private volatile boolean isReadOnly;

    private volatile int nextSlot;

    /// What [#read] has found, until the file is first locked.
    private volatile @Nullable Contents unlocked;

    /// @param site null for the file of an export that is not connected, which is neither read nor opened
    /// @param child names the file if there is no site
    public StateCopy(@Nullable ImageSite site, String child) {
        this.site = site;
        this.child = child;
        offline = new BlockException(Kind.GONE, "its child is missing");
    }

    /// Reads the file, which need not exist, without locking it.
    public Contents read() throws IOException {
        try (BlockDevice device = requireNonNull(site).readState()) {
            isOptional = device == null;
            Contents found = device == null ? Contents.NONE : readSlots(device);
            unlocked = found;
            return found;
        }
    }

    private Contents readSlots(BlockDevice device) throws IOException {
        Contents newest = Contents.NONE;
        BlockException unreadable = null;
        for (int slot = 0; slot < 2; slot++) {
            ByteBuffer bytes;
            try {
                bytes = StateLayout.read(device, (long) slot * SLOT_BYTES, SLOT_BYTES);
            } catch (BlockException e) {
                unreadable = e;
                continue;
            }
            Contents found = StateRecord.decode(bytes);
            if (found.record != null && (newest.record == null || found.record.sequence() > newest.record.sequence())) {
                newest = found;
                wasFound = true;
                nextSlot = 1 - slot;
            }
        }
        StateRecord record = newest.record;
        if (record != null) {
            return record.inUse() ? new Contents(record, newest.self, readMarks(device, record)) : newest;
        } else if (unreadable != null) {
            throw unreadable;
        } else if (StateLayout.isOtherFile(device)) {
            throw new BlockException(Kind.INVALID, "it is not a state file");
        }
        return Contents.NONE;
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
        BlockDevice locked = requireNonNull(site).openState(BITMAP_AT + bitmapBytes, writer);
        file = locked;
        Contents before = unlocked;
        if (before != null && !readSlots(locked).progress().equals(before.progress())) {
            close();
            throw FileErrors.lockConflict(
                    "another server has written %s meanwhile. Stop that server, and try again".formatted(this));
        }
        unlocked = null;
        isReadOnly = false;
        checksums = new Gate(site.checksumsOf(locked));
    }

    /// Whether the open file begins with a record. One that was deleted and created again has none, and no checksums.
    public boolean hasRecord() {
        try {
            return StateLayout.read(requireNonNull(file), 0, Long.BYTES).getLong() == StateLayout.RECORD_MAGIC;
        } catch (BlockException _) {
            return false;
        }
    }

    /// Opens the file without a lock, to read its checksums.
    public void openChecksums() throws IOException {
        close();
        BlockDevice found = requireNonNull(site).readState();
        file = found;
        isReadOnly = true;
        checksums = found == null ? null : Gate.readOnly(site.checksumsOf(found));
    }

    /// Returns the part of the file with the checksums; null if it has none, is closed, or has failed.
    public @Nullable BlockDevice checksums() {
        return holdsChecksums && (isOnline() || isReadOnly) ? checksums : null;
    }

    /// Whether the file's server cannot have given it to another writer. It does not block.
    public boolean isLeased() {
        return isReadOnly || !(file instanceof ImageSite.Lease lease) || lease.isHeld();
    }

    @Override
    public boolean counts() {
        return isCounted;
    }

    /// Fails if the open file has been deleted.
    public void check() throws IOException {
        requireNonNull(site).checkState();
    }

    /// Durably writes a part of the bitmap, and the record unless that is null.
    ///
    /// @param self see [Contents]
    /// @param isServers whether this is the server's own file
    public void write(@Nullable StateRecord record, long self, boolean isServers, long bitmapOffset, ByteBuffer bitmap)
            throws IOException {
        Gate gate = new Gate(requireNonNull(file));
        ByteBuffer slot = record == null ? ByteBuffer.allocate(0) : record.encode(self, isServers);
        ByteBuffer pages = ByteBuffer.allocate(Math.ceilDiv(slot.remaining(), PAGE_BYTES) * PAGE_BYTES)
                .put(slot)
                .clear();
        // The first record takes over the marks of the previous bitmap, so it must be durable before they are erased.
        // It also displaces the record of another quorum from both slots.
        Set<WriteFlag> flags = isCurrent ? WriteFlag.NONE : WriteFlag.DURABLE;
        // All calls share one thread of the pool, because a guest's first write to a region waits for them.
        pool.<@Nullable Void>call(() -> {
            gate.write((long) nextSlot * SLOT_BYTES, pages.duplicate(), flags);
            gate.write(BITMAP_AT + bitmapOffset, bitmap.duplicate(), WriteFlag.DURABLE);
            if (record != null) {
                // The second slot guards against damage to the first. It is not flushed, so the next store begins
                // with it.
                int second = 1 - nextSlot;
                nextSlot = second;
                gate.write((long) second * SLOT_BYTES, pages.duplicate(), flags);
            }
            return null;
        });
    }

    public boolean hasNameOf(StateCopy other) {
        return toString().equals(other.toString());
    }

    public void close() throws BlockException {
        Gate area = checksums;
        checksums = null;
        if (area != null) {
            area.drain();
            area.fail(new BlockException(Kind.GONE, "it is closed"));
        }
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
