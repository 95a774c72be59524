package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Comparison.Repair;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.scrub.Scrub;
import dev.lockstep.scrub.ScrubRecord;
import dev.lockstep.scrub.ScrubRecord.Pass;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// The steps of a quorum's scrubs, which the upkeep's thread runs when it has nothing else to do.
///
/// A step repairs what a client's read would. The ledger records what is left, so the stored result has no differing
/// bytes. Those of a pass under way count only what nothing decides.
final class QuorumScrub implements Scrub.Disk {
    private static final long STEP_NANOS = Duration.ofSeconds(1).toNanos();

    final Scrub scrub = new Scrub(this, InstantSource.system());

    private final ChildIo io;
    private final Ledger ledger;
    private final Repairer repairer;
    private final BooleanSupplier isClosing;

    QuorumScrub(ChildIo io, Repairer repairer, BooleanSupplier isClosing) {
        this.io = io;
        this.repairer = repairer;
        this.isClosing = isClosing;
        ledger = io.ledger;
    }

    @Override
    public String name() {
        return io.description();
    }

    @Override
    public ScrubRecord load() {
        return ledger.scrub;
    }

    @Override
    public void store(ScrubRecord record) {
        ledger.update(() -> ledger.scrub = record);
    }

    @Override
    public @Nullable String obstacle() {
        if (ledger.working().size() < 2) {
            return "scrubbing waits until a second child works";
        }
        boolean isCopying = io.replacement.get() != null
                || ledger.query(() -> ledger.working().stream().anyMatch(it -> !it.missed.isEmpty()));
        return isCopying ? "scrubbing waits until the working children are up to date" : null;
    }

    @Override
    public long differingBytes(ScrubRecord record) {
        return damaged().count();
    }

    private RangeSet damaged() {
        RangeSet ranges = new RangeSet();
        return ledger.query(() -> {
            ledger.voters().forEach(it -> ranges.addAll(it.damaged));
            return ranges;
        });
    }

    /// Returns how much has been rewritten on the present children since the start.
    long repairedBytes() {
        return ledger.voters().stream().mapToLong(it -> it.repairedBytes.get()).sum();
    }

    private long repairedSince(long before) {
        // A child may have been removed meanwhile.
        return Math.max(0, repairedBytes() - before);
    }

    /// Records a complete repair as a scrub, unless it had only one child to read.
    ///
    /// @param repairedBefore the value of [#repairedBytes] at its start
    void countVerification(long repairedBefore) {
        if (ledger.working().size() > 1) {
            scrub.complete(new Pass(ledger.size(), repairedSince(repairedBefore), 0, List.of()));
            io.store.refresh();
        }
    }

    @Override
    public Scrub.Step step(Pass before, long dataBytesMax) throws BlockException {
        long began = System.nanoTime();
        long repairedBefore = repairedBytes();
        AtomicLong at = new AtomicLong(before.endBytes());
        AtomicLong undecided = new AtomicLong();
        long dataBytes = 0;
        while (at.get() < ledger.size() && dataBytes < dataBytesMax && System.nanoTime() - began < STEP_NANOS) {
            Repairer.Step next = repairer.plan(at.get(), ledger.size());
            PageCache.bypassing(() -> at.set(Math.min(
                    next.end(), repairer.run(next, repairer.usual, it -> undecided.addAndGet(it.undecidedBytes())))));
            dataBytes += next.isHole() ? 0 : next.end() - next.offset();
        }
        Pass pass = before.plus(at.get(), repairedSince(repairedBefore), undecided.get(), List.of());
        boolean isLast = pass.endBytes() >= ledger.size();
        return new Scrub.Step(isLast ? finish(pass) : pass, dataBytes, isLast);
    }

    /// Repairs by majority what no checksum has decided, but only if every sector of the disk has had a winner.
    /// Otherwise the children may be images that were written separately, whose mixture would be corrupt.
    private Pass finish(Pass pass) throws BlockException {
        long repairedBefore = repairedBytes();
        if (pass.differingBytes() == 0 && trustsMajority()) {
            Progress untilClosed = (_, _) -> {
                if (isClosing.getAsBoolean()) {
                    throw new BlockException(BlockException.Kind.GONE, "the quorum is being closed");
                }
            };
            var policy = new Comparison.Policy(Repair.VOTED, true, null);
            PageCache.bypassing(() -> repairer.repairAll(damaged(), policy, untilClosed, _ -> {}));
        }
        return new Pass(pass.endBytes(), pass.repairedBytes() + repairedSince(repairedBefore), 0, List.of());
    }

    /// Without a state, the majority may have missed writes before the start. A quorum that reads its first child, as
    /// COLO's does, holds no votes.
    private boolean trustsMajority() {
        boolean hasAllVotes = io.settings.votes() && ledger.working().equals(ledger.voters());
        return hasAllVotes && io.store.isStarted() && repairer.usual.repair() != Repair.NOWHERE;
    }
}
