package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// What the guest of a [QuorumHistory] may read in each sector that it uses. A sector is filled with the number of its
/// version, and version 0 is zeroes.
final class ExpectedDisk {
    static final int ROT = -1;
    static final int FOREIGN = -2;
    private static final int TORN = -3;

    /// The versions that a read may return now.
    private final List<Set<Integer>> valid = new ArrayList<>();

    /// The versions that a read may return after a power cut.
    private final List<Set<Integer>> validAfterCut = new ArrayList<>();

    /// The least length in sectors that a start may find now, and after a power cut.
    private int length;

    private int lengthAfterCut;

    ExpectedDisk(int sectors, int sectorsMax) {
        length = sectors;
        lengthAfterCut = sectors;
        for (int sector = 0; sector < sectorsMax; sector++) {
            valid.add(new HashSet<>(Set.of(0)));
            validAfterCut.add(new HashSet<>(Set.of(0)));
        }
    }

    static ByteBuffer content(int version, int sectors) {
        ByteBuffer data = ByteBuffer.allocate(sectors * SECTOR_BYTES);
        while (data.hasRemaining()) {
            data.putInt(version);
        }
        return data.flip();
    }

    static int versionOf(ByteBuffer sector) {
        int rest = SECTOR_BYTES - Integer.BYTES;
        return sector.slice(0, rest).mismatch(sector.slice(Integer.BYTES, rest)) < 0 ? sector.getInt(0) : TORN;
    }

    boolean permits(int sector, int version) {
        return valid.get(sector).contains(version);
    }

    void checkRead(int sector, int version) {
        Invariant.FOREIGN.require(version != FOREIGN, "sector %d was read from another disk", sector);
        Invariant.DATA.require(
                permits(sector, version),
                "sector %d has version %d, not one of %s",
                sector,
                version,
                valid.get(sector));
    }

    void checkLength(int sectors) {
        Invariant.DATA.require(sectors >= length, "the disk has %d sectors, not %d", sectors, length);
    }

    void recordWrite(int first, int end, int version, boolean isAcknowledged, boolean isDurable) {
        for (int sector = first; sector < end; sector++) {
            valid.get(sector).removeIf(_ -> isAcknowledged);
            validAfterCut.get(sector).removeIf(_ -> isAcknowledged && isDurable);
            valid.get(sector).add(version);
            validAfterCut.get(sector).add(version);
        }
        lengthAfterCut = isAcknowledged && isDurable ? Math.max(lengthAfterCut, Math.min(length, end)) : lengthAfterCut;
    }

    void recordGrowth(int from, int to, boolean isAcknowledged) {
        recordWrite(from, to, 0, isAcknowledged, false);
        length = isAcknowledged ? to : length;
    }

    void recordFlush() {
        for (int sector = 0; sector < valid.size(); sector++) {
            validAfterCut.get(sector).retainAll(valid.get(sector));
        }
        lengthAfterCut = length;
    }

    void recordPowerCut() {
        for (int sector = 0; sector < valid.size(); sector++) {
            valid.get(sector).addAll(validAfterCut.get(sector));
        }
        length = lengthAfterCut;
    }

    /// Records the version that all children durably have.
    void settle(int sector, int version) {
        recordWrite(sector, sector + 1, version, true, true);
    }
}
