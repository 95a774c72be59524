package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.DirtyBitmap;
import java.nio.ByteBuffer;

/// Backs up the quorum of a [QuorumHistory] as `lockstep backup run` does, and checks that an increment would have had
/// every sector that differs from the previous backup. No request may be in flight.
final class HistoryBackups {
    private final HistoryRig rig;

    /// The name of the last backup's bitmap; empty before the first.
    private String bitmap = "";

    private ByteBuffer contents = ByteBuffer.allocate(0);
    private int runs;

    HistoryBackups(HistoryRig rig) {
        this.rig = rig;
    }

    void run() {
        String next = "backup" + ++runs;
        rig.log.add(next);
        QuorumDevice quorum = rig.server().quorum;
        ByteBuffer found = ByteBuffer.allocate(rig.sectors() * SECTOR_BYTES);
        try {
            quorum.bitmaps().add(next, SECTOR_BYTES, true);
            quorum.storeBitmaps();
            rig.server().disk.read(rig.offset(0), found);
            checkIncrement(found);
            String previous = bitmap;
            bitmap = next;
            contents = found;
            if (!previous.isEmpty()) {
                quorum.bitmaps().remove(previous);
                quorum.storeBitmaps();
            }
        } catch (BlockException e) {
            rig.log.add("  " + e.getMessage());
            Invariant.SERVICE.require(rig.mayFail(), "the backup fails: %s", e.getMessage());
        }
    }

    private void checkIncrement(ByteBuffer found) throws BlockException {
        DirtyBitmap marks = rig.server().quorum.bitmaps().find(bitmap);
        if (marks == null) {
            // Another host has no record of children without a state.
            boolean hasState = rig.children.stream().allMatch(it -> rig.layout.hasStateFile(it.kind));
            Invariant.BACKUP.require(bitmap.isEmpty() || !hasState, "the bitmap %s is missing", bitmap);
            bitmap = "";
            return;
        }
        for (int sector = 0; sector < found.limit() / SECTOR_BYTES; sector++) {
            int at = sector * SECTOR_BYTES;
            boolean isSame =
                    at < contents.limit() && contents.slice(at, SECTOR_BYTES).equals(found.slice(at, SECTOR_BYTES));
            boolean isMarked = marks.bits().get(rig.offset(sector) / SECTOR_BYTES);
            Invariant.BACKUP.require(isSame || isMarked, "%s lacks the change of sector %d", bitmap, sector);
        }
    }
}
