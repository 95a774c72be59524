package dev.lockstep.block.quorum;

import dev.lockstep.block.Extent;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/// Finds an empty or older image among children that have no modification time to check. It compares a few blocks
/// with the other children. No request may be in flight.
///
/// @param unproven the children to check
/// @param evidence what the state adds to the comparison
record SampleCheck(ChildIo io, List<Voter> unproven, Evidence evidence) {
    private static final int SAMPLE_BYTES = 4096;
    private static final int DATA_EXTENTS = 8;
    private static final int EXTENT_QUERIES_MAX = 4096;

    /// How far the ledger can be trusted.
    enum Evidence {
        /// No state was found. Only a child without data is rejected, if two others share some.
        NONE,
        /// The children may have been written since. It takes two to reject one that has data.
        POSSIBLY_STALE,
        /// The ledger has every missed write.
        COMPLETE
    }

    /// Takes the vote from each child that differs.
    void run() {
        List<Voter> blank = unproven.stream()
                .filter(it -> io.isRedundant() && dataOffsets(it, 1).isEmpty())
                .toList();
        for (Voter voter : unproven) {
            List<Voter> others = io.ledger.voters().stream()
                    .filter(it -> it.isOnline() && !it.equals(voter) && !blank.contains(it))
                    .toList();
            if (blank.contains(voter) ? lacksData(voter, others) : isOlder(voter, others)) {
                io.distrust(voter, blank.contains(voter));
            }
        }
    }

    private boolean lacksData(Voter voter, List<Voter> others) {
        return Stream.concat(
                        io.ledger.samples().stream(),
                        others.stream().flatMap(it -> dataOffsets(it, DATA_EXTENTS).stream()))
                .distinct()
                .anyMatch(offset -> differs(voter, others, evidence == Evidence.NONE ? 2 : 1, offset));
    }

    private boolean isOlder(Voter voter, List<Voter> others) {
        List<Voter> proven = others.stream()
                .filter(it -> evidence == Evidence.COMPLETE && !unproven.contains(it))
                .toList();
        List<Long> samples = io.ledger.samples().stream()
                .distinct()
                .sorted()
                .filter(offset -> evidence != Evidence.NONE
                        && io.ledger.plainVoters(offset, offset + SAMPLE_BYTES).contains(voter))
                .toList();
        List<Long> suspect = samples.stream()
                .filter(offset -> differs(voter, proven, 1, offset))
                .toList();
        // One difference that another child shares is more likely rot in the proven child.
        return (!suspect.isEmpty() && suspect.getLast() - suspect.getFirst() >= SAMPLE_BYTES)
                || samples.stream()
                        .anyMatch(offset -> differs(voter, others, suspect.contains(offset) ? 1 : 2, offset));
    }

    /// Whether a child differs in a block on which the others agree, and at least `needed` of them are current.
    private boolean differs(Voter voter, List<Voter> others, int needed, long offset) {
        int length = (int) Math.min(SAMPLE_BYTES, io.ledger.size() - offset);
        List<Voter> asked = new ArrayList<>(others);
        asked.add(voter);
        asked.removeAll(io.ledger.outdated(asked, offset, offset + length));
        if (length <= 0 || asked.size() <= needed || !asked.contains(voter)) {
            return false;
        }
        try (Readings readings = Readings.read(io, asked, 0, offset, length)) {
            ByteBuffer own = readings.of(voter, 0, length);
            List<ByteBuffer> found = others.stream()
                    .flatMap(it -> Stream.ofNullable(readings.of(it, 0, length)))
                    .toList();
            return own != null
                    && found.size() >= needed
                    && !found.contains(own)
                    && found.stream().allMatch(found.getFirst()::equals);
        }
    }

    /// Returns where the first extents with data begin. A range whose extents are unknown counts as data.
    private List<Long> dataOffsets(Voter voter, int count) {
        List<Long> found = new ArrayList<>();
        long size = Math.min(io.ledger.size(), voter.child().gate().size());
        long at = 0;
        for (int queries = 0; at < size && found.size() < count; queries++) {
            List<Extent> extents = queries < EXTENT_QUERIES_MAX
                    ? io.extents(List.of(voter), 0, at, size - at, true).getFirst()
                    : null;
            if (extents == null || extents.getFirst().kind() == Extent.Kind.DATA) {
                found.add(at);
            }
            at = extents == null ? size : extents.getFirst().end();
        }
        return found;
    }
}
