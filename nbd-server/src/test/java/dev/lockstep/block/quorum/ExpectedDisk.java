package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.Digests;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.IntUnaryOperator;

/// What a client of a [QuorumHistory] may read in each sector that it uses. Requests may overlap in time. Thread-safe.
///
/// The guest fills a sector with the number of its version, and version 0 is zeroes. The version of any other content
/// is its hash.
final class ExpectedDisk {
    static final int ROT = -1;
    static final int FOREIGN = -2;

    /// The data of a server that has been taken over.
    static final int DEPOSED = -3;

    /// Stands for any version that is not negative.
    private static final int ANY = -4;

    private static final int HASH_BIT = 1 << 30;
    private static final long NEVER = Long.MAX_VALUE;

    /// One write to one sector. The times are values of [#now].
    private static final class Version {
        final int number;
        final long begun;
        long ended = NEVER;

        /// When a later write was acknowledged.
        long overwritten = NEVER;

        /// Whether that later write is durable.
        boolean isGone;

        Version(int number, long begun) {
            this.number = number;
            this.begun = begun;
        }
    }

    /// A write in flight.
    record Write(int first, int end, long begun) {}

    /// A flush in flight.
    record Flush(long begun, int length) {}

    private final Map<Integer, List<Version>> sectors = new HashMap<>();
    private long clock;

    /// The least length in sectors that a start may find now, and after a power cut.
    private int length;

    private int lengthAfterCut;

    ExpectedDisk(int length) {
        this.length = length;
        lengthAfterCut = length;
    }

    static ByteBuffer content(int version, int sectors) {
        ByteBuffer data = ByteBuffer.allocate(sectors * SECTOR_BYTES);
        while (data.hasRemaining()) {
            data.putInt(version);
        }
        return data.flip();
    }

    /// Returns the version of the sector with an index in a buffer.
    static int versionOf(ByteBuffer data, int index) {
        ByteBuffer sector = data.slice(index * SECTOR_BYTES, SECTOR_BYTES);
        int rest = SECTOR_BYTES - Integer.BYTES;
        boolean isUniform = sector.slice(0, rest).mismatch(sector.slice(Integer.BYTES, rest)) < 0;
        return isUniform ? sector.getInt(0) : HASH_BIT | Digests.crc32c(sector) >>> 2;
    }

    private List<Version> versions(int sector) {
        return sectors.computeIfAbsent(sector, _ -> only(0));
    }

    private static List<Version> only(int number) {
        var version = new Version(number, 0);
        version.ended = 0;
        return new ArrayList<>(List.of(version));
    }

    /// Returns a time that is later than all that it has returned before.
    synchronized long now() {
        return ++clock;
    }

    private synchronized List<Integer> validSince(int sector, long time) {
        return versions(sector).stream()
                .filter(it -> it.overwritten > time)
                .map(it -> it.number)
                .toList();
    }

    private static boolean includes(List<Integer> valid, int version) {
        return valid.contains(version) || (version >= 0 && valid.contains(ANY));
    }

    boolean permits(int sector, int version) {
        return includes(validSince(sector, now()), version);
    }

    /// @param begun the time before the read was sent
    void checkRead(int sector, int version, long begun) {
        List<Integer> valid = validSince(sector, begun);
        Invariant.FOREIGN.require(version != FOREIGN, "sector %d was read from another disk", sector);
        Invariant.DATA.require(
                includes(valid, version), "sector %d has version %d, not one of %s", sector, version, valid);
    }

    synchronized void checkLength(int found) {
        Invariant.DATA.require(found >= length, "the disk has %d sectors, not %d", found, length);
    }

    /// Whether a sector has one version, also after a power cut.
    synchronized boolean isAtRest(int sector) {
        List<Version> left = versions(sector).stream().filter(it -> !it.isGone).toList();
        return left.size() == 1 && left.getFirst().number != ANY;
    }

    /// @param numbers returns the version for the index of a sector within the write
    synchronized Write beginWrite(int first, int end, IntUnaryOperator numbers) {
        long begun = now();
        for (int sector = first; sector < end; sector++) {
            versions(sector).add(new Version(numbers.applyAsInt(sector - first), begun));
        }
        return new Write(first, end, begun);
    }

    synchronized void endWrite(Write write, boolean isAcknowledged, boolean isDurable) {
        long ended = now();
        for (int sector = write.first; sector < write.end; sector++) {
            for (Version version : versions(sector)) {
                if (version.begun == write.begun) {
                    version.ended = ended;
                } else if (isAcknowledged && version.ended < write.begun) {
                    version.overwritten = Math.min(version.overwritten, ended);
                    version.isGone |= isDurable;
                }
            }
        }
        if (isAcknowledged && isDurable) {
            lengthAfterCut = Math.max(lengthAfterCut, Math.min(length, write.end));
        }
    }

    /// Records a growth that is about to be sent. If it is interrupted, the new sectors may have any content.
    Write beginGrowth(int from, int to) {
        endWrite(beginWrite(from, to, _ -> ANY), false, false);
        return beginWrite(from, to, _ -> 0);
    }

    synchronized void endGrowth(Write growth, boolean isAcknowledged) {
        endWrite(growth, isAcknowledged, false);
        length = isAcknowledged ? Math.max(length, growth.end) : length;
    }

    synchronized Flush beginFlush() {
        return new Flush(now(), length);
    }

    /// Records that a flush was acknowledged.
    synchronized void endFlush(Flush flush) {
        sectors.values().forEach(all -> all.forEach(it -> it.isGone |= it.overwritten < flush.begun));
        lengthAfterCut = Math.max(lengthAfterCut, flush.length);
    }

    synchronized void recordPowerCut() {
        sectors.values().forEach(all -> all.stream().filter(it -> !it.isGone).forEach(it -> it.overwritten = NEVER));
        recordLostGrowth();
    }

    /// Records that a growth may be lost unless it was flushed.
    synchronized void recordLostGrowth() {
        length = lengthAfterCut;
    }

    /// Records the version that all children durably have. No request may be in flight.
    synchronized void settle(int sector, int version) {
        sectors.put(sector, only(version));
    }
}
