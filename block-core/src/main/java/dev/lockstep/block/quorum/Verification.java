package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Voter;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;

/// Compares all data on the drives of a quorum's children.
record Verification(ChildIo io, Repairer repairer) {
    /// Runs the comparison, and stores its findings.
    ///
    /// @return the number of bytes that nothing decides
    /// @throws BlockException also if a child that works again was not compared everywhere
    long run(Comparison.Policy policy, Progress progress) throws BlockException {
        AtomicLong undecided = new AtomicLong();
        Set<Voter> absent = new HashSet<>();
        Map<Voter, Long> unsettled = new HashMap<>();
        PageCache.bypassing(() -> repairer.repairAll(RangeSet.of(0, io.ledger.size()), policy, progress, it -> {
            undecided.addAndGet(it.undecidedBytes());
            absent.addAll(it.absentChildren());
            io.ledger.voters().forEach(voter -> unsettled.merge(voter, it.unsettledBytes(voter), Long::sum));
        }));
        io.checksums.writeAll();
        io.checksums.updateStaleCopies();
        io.store.refresh();
        if (!io.settings.writes()) {
            unsettled.forEach((voter, bytes) -> voter.unsettledBytes = bytes);
        }
        absent.removeIf(it -> !it.isWorking());
        if (!absent.isEmpty()) {
            // The status no longer shows that these were left out.
            throw io.invalid("%s did not answer during a part of the verification; run it again".formatted(absent));
        }
        return undecided.get();
    }
}
