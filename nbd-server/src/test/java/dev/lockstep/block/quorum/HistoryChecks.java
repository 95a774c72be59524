package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.HistoryRig.BLOCK_SECTORS;

import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.HistoryRig.Permit;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.IntStream;

/// Checks the status of a [HistoryRig]'s quorum against its drives. No request may be in flight.
record HistoryChecks(HistoryRig rig) {
    ChildStatus statusOf(HistoryChild child) {
        return rig.server().statusOf(child).orElseThrow();
    }

    /// Checks the children that are `in-sync` after the upkeep.
    void checkInSync() {
        for (HistoryChild child : rig.children) {
            if (!rig.isKilled() && statusOf(child).state() == State.IN_SYNC) {
                checkInSync(child);
            }
        }
    }

    private void checkInSync(HistoryChild child) {
        Invariant.TRUTH.require(child.isReachable() || !child.kind.isRemote(), "%s is in-sync, but is down", child);
        for (int sector = 0; sector < rig.sectors(); sector++) {
            if (!hasSector(child, sector) && !(child.equals(rig.affected) && rig.rotten.contains(sector))) {
                // If the guest gets the wrong data too, that is the graver violation.
                HistoryGuest.read(rig.server().disk, sector, sector + 1);
                rig.throwDeferred();
                Invariant.TRUTH.require(false, "%s is in-sync, but lacks sector %d", child, sector);
            }
        }
    }

    private boolean hasSector(HistoryChild child, int sector) {
        return rig.expected.permits(sector, child.storage.versionAt(rig.offset(sector)));
    }

    /// Checks the foreign disk, and what the status asks of the operator.
    void checkStatus() {
        rig.throwDeferred();
        boolean isUntouched = rig.foreign.changes.get() == 0 && !rig.foreign.state.exists;
        Invariant.FOREIGN.require(isUntouched, "another disk was written");
        for (HistoryChild child : rig.isKilled() ? List.<HistoryChild>of() : rig.children) {
            // The harmless repair that this condition refers to is tried when the fault ends.
            String problem =
                    String.valueOf(statusOf(child).problem()).replace("if no majority decides, add `--prefer", "");
            boolean needsForce = problem.contains("--force");
            if (needsForce) {
                Invariant.ADVICE.require(!hasOnlyCopy(child), "%s has the only copy of a sector: %s", child, problem);
            }
            boolean mayForce = rig.permits.contains(Permit.FORCE) && child.equals(rig.affected);
            boolean lacksPermit = problem.contains("--prefer") && !rig.permits.contains(Permit.PREFER);
            Invariant.CONSENT.require(mayForce || !(needsForce || lacksPermit), "%s: %s", child, problem);
        }
    }

    private boolean hasOnlyCopy(HistoryChild child) {
        return IntStream.range(0, rig.sectors())
                .anyMatch(sector -> rig.children.stream().allMatch(it -> hasSector(it, sector) == it.equals(child)));
    }

    /// Checks that the children of a healthy, flushed quorum are equal, and expects their data from now on.
    void settle() {
        for (int sector = 0; sector < rig.sectors(); sector++) {
            int found = rig.children.getFirst().storage.versionAt(rig.offset(sector));
            for (HistoryChild child : rig.children) {
                Invariant.TRUTH.require(
                        child.storage.versionAt(rig.offset(sector)) == found,
                        "all children are in-sync, but %s differs from the first in sector %d",
                        child,
                        sector);
            }
            rig.expected.checkRead(sector, found, rig.expected.now());
            rig.expected.settle(sector, found);
        }
    }

    /// Returns the state files that must have a copy of the checksums, by name.
    Map<String, HistoryStateFile> tableCopies() throws IOException {
        Map<String, HistoryStateFile> copies = new HashMap<>();
        for (HistoryChild child : rig.children) {
            if (rig.layout.hasStateFile(child.kind)) {
                copies.put(child.toString(), child.storage.state);
            }
        }
        if (copies.size() < 2) {
            Path own = Path.of(rig.server().quorum.stateFiles().getFirst());
            Invariant.CHECKSUMS.require(own.startsWith(rig.host.directory), "the server has no state file");
            copies.put("the server", Objects.requireNonNull(rig.host.find(own)));
        }
        return copies;
    }

    /// Checks that each copy of the checksums of a settled quorum would decide rot in any block.
    void checkTable() throws IOException {
        long unchecked = rig.server().quorum.uncheckedBytes().orElse(-1);
        Invariant.CHECKSUMS.require(unchecked == 0, "%d bytes have no checksum", unchecked);
        Map<String, HistoryStateFile> copies = tableCopies();
        for (int sector = 0; sector < rig.sectors(); sector += BLOCK_SECTORS) {
            long offset = rig.offset(sector);
            byte[] block = rig.children.getFirst().storage.image.peek(offset, ChecksumFile.BLOCK_BYTES);
            int checksum = ChecksumFile.checksum(ByteBuffer.wrap(block), 0);
            for (Map.Entry<String, HistoryStateFile> copy : copies.entrySet()) {
                Invariant.CHECKSUMS.require(
                        copy.getValue().checksumAt(offset) == checksum,
                        "the copy of %s has a wrong checksum for sector %d",
                        copy.getKey(),
                        sector);
            }
        }
    }
}
