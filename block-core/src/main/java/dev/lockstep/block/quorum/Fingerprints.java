package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.function.Predicate;
import java.util.stream.Stream;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// The checksums of a few recently written sectors. They can show that a child is older than the state claims, but
/// never that it is up to date. The lock of the [Ledger] guards it.
final class Fingerprints {
    /// The checksum of a sector whose content is not known.
    static final long UNKNOWN = -1;

    static final long ZEROES = checksum(ByteBuffer.allocate(SECTOR_BYTES));

    private static final int RECENT = 16;
    private static final int MISSED = 4;

    /// What a fingerprint shows. The state file has the lists in this order.
    enum Kind {
        /// The sector's present content, unless the quorum has crashed since.
        RECENT,
        /// The present content of a sector that a child has missed. While it lacks the sector, the state is stored
        /// before an overwrite, so the fingerprint stays valid after a crash.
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
    private long writes;
    private long missedWrites;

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
        slots[slot] = next;
    }

    /// Whether a missed write should get a fingerprint, because others have been overwritten. With two, one stays valid
    /// while the other is written. A sector that has had one is the last resort, as each write to it costs two
    /// syncs.
    boolean needsMissed(long offset, long checksum) {
        int present = 0;
        boolean isRewritten = false;
        for (int slot = RECENT; slot < slots.length; slot++) {
            Fingerprint old = slots[slot];
            present += old != null && old.kind == Kind.MISSED ? 1 : 0;
            isRewritten |= old != null && old.offset == offset;
        }
        return checksum != UNKNOWN && present < (isRewritten || checksum == ZEROES ? 1 : 2);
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
        Arrays.setAll(slots, slot -> {
            Fingerprint old = slots[slot];
            return old != null && isStale.test(old) ? old.stale() : old;
        });
    }

    /// Turns missed fingerprints into recent ones.
    void demote(Predicate<Fingerprint> isResynchronised) {
        for (int slot = RECENT; slot < slots.length; slot++) {
            Fingerprint old = slots[slot];
            if (old != null && old.kind == Kind.MISSED && isResynchronised.test(old)) {
                slots[slot] = new Fingerprint(old.offset, old.checksum, Kind.RECENT);
            }
        }
    }

    /// Marks the fingerprints in a range as stale, and returns whether one was that of a missed write.
    boolean forget(long first, long end) {
        boolean wasMissed = false;
        for (int slot = 0; slot < slots.length; slot++) {
            Fingerprint old = slots[slot];
            if (old != null && old.offset < end && first < old.end()) {
                wasMissed |= old.kind == Kind.MISSED;
                slots[slot] = old.stale();
            }
        }
        return wasMissed;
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
