package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.quorum.Comparison.PAGE_BYTES;
import static java.nio.charset.StandardCharsets.US_ASCII;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import java.nio.ByteBuffer;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Fills a majority of blank children before a quorum without a state opens. Partly filled, they would outvote the disk
/// at the next start, so each has a marker in its first sector until the rest is durable.
///
/// The markers differ between the children, unlike any data that a client writes.
record StatelessFill(ChildIo io, QuorumReader reader) {
    private static final Logger LOG = LoggerFactory.getLogger(QuorumDevice.class);
    private static final String MARKER = "Lockstep: incomplete quorum child ";

    static boolean isMarker(ByteBuffer sector) {
        return sector.mismatch(US_ASCII.encode(MARKER)) == MARKER.length();
    }

    void run() throws BlockException {
        Ledger ledger = io.ledger;
        long size = ledger.size();
        List<Voter> blank = ledger.query(() -> ledger.voters().stream()
                .filter(it -> it.isOnline() && !it.isChanged && it.missed.count() == size)
                .filter(it -> !it.child().gate().capabilities().readOnly())
                .toList());
        if (!io.settings.writes()
                || !io.store.copies().isEmpty()
                || size < SECTOR_BYTES
                || blank.size() <= ledger.voters().size() / 2) {
            return;
        }
        LOG.warn("{} has no state, so it fills {} before it opens", io.description(), blank);
        Ballot<Voter> marked = io.hold(blank, 0, Operation.WRITE, 0, SECTOR_BYTES, (index, voter) -> {
            ByteBuffer sector = ByteBuffer.allocate(SECTOR_BYTES).put(0, (MARKER + index).getBytes(US_ASCII));
            voter.gate().write(0, sector, WriteFlag.DURABLE);
        });
        long head = Math.min(size, PAGE_BYTES);
        if (marked.succeeded().size() < blank.size() || !fill(blank, head, size) || !fill(blank, 0, head)) {
            throw io.invalid(("cannot fill %s: a child is missing or has failed; see the log. "
                            + "Repair it and start again, or name a file with the option `state`")
                    .formatted(blank));
        }
    }

    /// Returns whether all of the children have received the range.
    private boolean fill(List<Voter> blank, long first, long end) throws BlockException {
        var policy = new Comparison.Policy(false, blank::contains, null);
        reader.repairAll(RangeSet.of(first, end), policy, (_, _) -> {});
        return io.ledger.outdated(blank, first, end).isEmpty();
    }
}
