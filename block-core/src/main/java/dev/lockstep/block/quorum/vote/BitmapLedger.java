package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.bitmap.BitmapCopies;
import dev.lockstep.block.bitmap.BitmapKeeper;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.concurrent.atomic.AtomicBoolean;

/// Marks the dirty bitmaps of a quorum, and keeps the persistent ones in its record. Thread-safe.
///
/// At any time, the stored bitmaps and the marks of the write-intent bitmap together cover every change of the disk.
/// A write therefore needs no further sync: the [StateStore] stores the bitmaps before it clears a mark, and a start
/// after a crash adds the marked regions. A change that is not a write has no mark, and is stored before it happens.
public final class BitmapLedger implements BitmapKeeper {
    /// The bitmaps that jobs and the monitor use.
    public final DirtyBitmaps live = new DirtyBitmaps("quorum", 0, Long.MAX_VALUE, this);

    private final Ledger ledger;

    /// Whether the next record must encode the copies again.
    private final AtomicBoolean isDue = new AtomicBoolean();

    /// Whether a write has begun since the last [#storeBeforeSweep]. One that fails may also have changed the disk.
    private final AtomicBoolean isWritten = new AtomicBoolean();

    /// Replaced under the lock of the ledger.
    private volatile BitmapCopies copies = new BitmapCopies(live);

    /// The copies as the record has them.
    private volatile ByteBuffer encoded = copies.encode();

    /// Whether the quorum writes a state.
    volatile boolean isStored;

    BitmapLedger(Ledger ledger) {
        this.ledger = ledger;
    }

    @Override
    public void checkAddition(int granularityBits, int kept) throws BlockException {
        if (!isStored) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot add a persistent bitmap: the quorum is read-only or has no state. Pass persistent=false");
        } else if (kept >= BitmapCopies.COUNT_MAX) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "cannot add a persistent bitmap: a quorum stores at most %d. Remove one first"
                            .formatted(BitmapCopies.COUNT_MAX));
        }
    }

    /// Does nothing, because the bitmaps stay consistent in a crash.
    @Override
    public void begin() {}

    /// Continues with the bitmaps of a record, and with the size that they have.
    void load(ByteBuffer stored) {
        try {
            if (stored.hasRemaining()) {
                BitmapCopies.decode(stored, live);
                boolean _ = takeEdits();
            }
        } catch (IOException e) {
            ChildIo.LOG.warn("cannot load the quorum's dirty bitmaps, so it opens without them: {}", e.toString());
        }
    }

    /// Has the next record store the bitmaps as they are now. No edit and no write may be in progress.
    ///
    /// @return whether there is or was a persistent one
    public boolean takeEdits() {
        boolean isNeeded = !copies.isEmpty() || live.all().stream().anyMatch(DirtyBitmap::isPersistent);
        if (isNeeded) {
            ledger.mark(() -> {
                copies = new BitmapCopies(live);
                isDue.set(true);
            });
        }
        live.stored();
        return isNeeded;
    }

    /// Whether a persistent bitmap depends on the marks of the write-intent bitmap.
    boolean isRecording() {
        return copies.isRecording();
    }

    /// Marks a range that is about to be written. It does not block.
    void markWrite(long offset, long length) {
        live.mark(offset, length);
        copies.mark(offset, length);
        // A read costs the write path less than an update.
        if (!isWritten.get()) {
            isWritten.set(true);
        }
    }

    /// Marks ranges whose data may change, or may have changed, without a write. Returns whether a persistent bitmap
    /// has new bits, which count among the ledger's marks.
    public boolean markChange(RangeSet ranges) {
        return ledger.query(() -> {
            long before = copies.count();
            ranges.within(0, live.size()).runs().forEach(it -> markWrite(it.first(), it.end() - it.first()));
            boolean isNew = copies.count() != before;
            if (isNew) {
                ledger.mark(() -> isDue.set(true));
            }
            return isNew;
        });
    }

    /// Marks the whole disk, which another program may have written.
    public void markAll() {
        boolean _ = markChange(RangeSet.of(0, live.size()));
    }

    /// Has the bits so far stored before any mark of the write-intent bitmap is cleared.
    void storeBeforeSweep() {
        if (isWritten.getAndSet(false) && isRecording()) {
            ledger.checks.invalidate(() -> isDue.set(true));
        }
    }

    /// Follows a change of the disk's size, and marks an added range. The caller holds the ledger's lock.
    void resize(long bytes) {
        long before = live.size();
        live.resize(bytes);
        copies.resize(bytes);
        markWrite(before, bytes - before);
        isDue.set(true);
    }

    /// Brings [#encoded] up to date if that was requested. Only the thread that stores the state calls it, without the
    /// ledger's lock.
    void encodeIfDue() {
        if (isDue.getAndSet(false)) {
            encoded = copies.encode();
        }
    }

    ByteBuffer encoded() {
        return encoded;
    }
}
