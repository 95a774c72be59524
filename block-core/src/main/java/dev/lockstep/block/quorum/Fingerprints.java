package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.function.Predicate;
import java.util.stream.Stream;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// The checksums of a few recently written sectors. The lock of the [Ledger] guards it.
///
/// Unless a fingerprint is stale, every child that is current in its sector has that content. It can therefore show
/// that a child is not what the state claims, but never that it is up to date.
final class Fingerprints {
    /// The checksum of a sector whose content is not known.
    static final long UNKNOWN = -1;

    static final long ZEROES = checksum(ByteBuffer.allocate(SECTOR_BYTES));

    private static final int RECENT = 16;
    private static final int MISSED = 4;

    /// What a fingerprint shows. The state file has the lists in this order.
    enum Kind {
        /// The sector's present content, which may be unflushed. A crash makes it stale.
        RECENT,
        /// The present content of a sector that a child has missed. It stays valid after a crash, because it is added
        /// after a flush, and its removal is stored before the next write.
        MISSED,
        /// A content that the sector once had.
        STALE
    }

    record Fingerprint(long offset, long checksum, Kind kind) {
        Fingerprint stale() {
            return kind == Kind.STALE ? this : new Fingerprint(offset, checksum, Kind.STALE);
        }

        boolean isPresent() {
            return kind != Kind.STALE;
        }

        long end() {
            return offset + SECTOR_BYTES;
        }
    }

    private final @Nullable Fingerprint[] slots = new Fingerprint[RECENT + MISSED];
    private final Runnable onMissedRemoved;
    private long writes;
    private long missedWrites;

    Fingerprints(Runnable onMissedRemoved) {
        this.onMissedRemoved = onMissedRemoved;
    }

    /// Returns the checksum of the first sector of some data.
    static long checksum(ByteBuffer data) {
        if (data.remaining() < SECTOR_BYTES) {
            return UNKNOWN;
        }
        CRC32C crc = new CRC32C();
        crc.update(data.slice(data.position(), SECTOR_BYTES));
        return crc.getValue();
    }

    static List<Fingerprint> stale(List<Fingerprint> prints) {
        return prints.stream().map(Fingerprint::stale).toList();
    }

    /// Recent fingerprint n is up to 2^(n+1) writes old, so that some are new and some are flushed.
    void add(Fingerprint next) {
        int slot = next.kind == Kind.MISSED
                ? RECENT + Math.floorMod(missedWrites++, MISSED)
                : Long.numberOfTrailingZeros(++writes) % RECENT;
        set(slot, next);
    }

    private void set(int slot, Fingerprint next) {
        Fingerprint old = slots[slot];
        slots[slot] = next;
        if (old != null && old.kind == Kind.MISSED) {
            onMissedRemoved.run();
        }
    }

    /// Whether a missed write should get a fingerprint, because others have been overwritten. With two, one stays valid
    /// while the other is written. A sector that has had one is the last resort, as each write to it costs three
    /// syncs.
    boolean needsMissed(long offset, long checksum) {
        int present = 0;
        boolean isRewritten = false;
        for (int slot = RECENT; slot < slots.length; slot++) {
            Fingerprint old = slots[slot];
            present += old != null && old.kind == Kind.MISSED ? 1 : 0;
            isRewritten |= old != null && old.offset == offset;
        }
        return present < (isRewritten || checksum == ZEROES ? 1 : 2);
    }

    boolean hasMissed(long offset) {
        return list().stream().anyMatch(it -> it.kind == Kind.MISSED && it.offset == offset);
    }

    /// Whether the number of writes has just doubled. A crash then leaves some fingerprints, at the cost of few stores.
    boolean isWorthStoring() {
        return Long.bitCount(writes) == 1;
    }

    /// Marks some fingerprints as stale.
    void forget(Predicate<Fingerprint> isStale) {
        for (int slot = 0; slot < slots.length; slot++) {
            Fingerprint old = slots[slot];
            if (old != null && isStale.test(old)) {
                set(slot, old.stale());
            }
        }
    }

    /// Turns missed fingerprints into recent ones.
    void demote(Predicate<Fingerprint> isResynchronised) {
        for (int slot = RECENT; slot < slots.length; slot++) {
            Fingerprint old = slots[slot];
            if (old != null && old.kind == Kind.MISSED && isResynchronised.test(old)) {
                set(slot, new Fingerprint(old.offset, old.checksum, Kind.RECENT));
            }
        }
    }

    List<Fingerprint> list() {
        return Arrays.stream(slots).flatMap(Stream::ofNullable).toList();
    }

    /// Returns those by which a child that has all writes so far can be told from another disk.
    List<Fingerprint> distinctive() {
        return list().stream()
                .filter(it -> it.checksum != UNKNOWN && it.checksum != ZEROES)
                .toList();
    }

    void load(List<Fingerprint> stored) {
        int next = RECENT;
        for (Fingerprint each : stored) {
            if (each.kind == Kind.MISSED) {
                add(each);
            } else if (next > 0) {
                slots[--next] = each;
            }
        }
    }
}
