package dev.lockstep.block.quorum;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.quorum.Repairer.Step;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Voter;
import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// One comparison of all data on the drives of a quorum's children.
///
/// Its workers take consecutive steps in turn, so the drives read one step while the previous one is compared. They
/// work in rounds. The progress is reported between those, so that a paused job has no step in flight.
final class Verification {
    private static final int WORKERS_MAX = 2;

    /// A round begins no step after this time.
    private static final long ROUND_NANOS = 100_000_000;

    private final ChildIo io;
    private final Repairer repairer;
    private final Comparison.Policy policy;
    private final long size;

    // The findings are added under a range lock, so they must not need the lock below.
    private final AtomicLong undecided = new AtomicLong();
    private final Set<Voter> absent = ConcurrentHashMap.newKeySet();
    private final Map<Voter, Long> unsettled = new ConcurrentHashMap<>();

    /// Guards [#position] during a round.
    private final ReentrantLock lock = new ReentrantLock();

    /// Where the next step begins.
    private long position;

    Verification(ChildIo io, Repairer repairer, Comparison.Policy policy) {
        this.io = io;
        this.repairer = repairer;
        this.policy = policy;
        size = io.ledger.size();
    }

    /// Runs the comparison, and stores its findings. Call it once.
    ///
    /// @return the number of bytes that nothing decides
    /// @throws BlockException also if a child that works again was not compared everywhere
    long run(Progress progress) throws BlockException {
        // A step has a buffer for each child, and one for the winning data.
        long bytesPerStep = (io.ledger.voters().size() + 1L) * Repairer.STEP_BYTES;
        int workers = Math.clamp(Budgets.COPY_BUFFERS / bytesPerStep, 1, WORKERS_MAX);
        while (position < size) {
            progress.update(position, io.ledger.size());
            long untilNanos = System.nanoTime() + ROUND_NANOS;
            PageCache.Reading worker = () -> work(untilNanos);
            BackgroundCall.runEach(Collections.nCopies(workers, worker), Duration.ZERO, PageCache::bypassing);
        }
        progress.update(io.ledger.size(), io.ledger.size());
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

    private void work(long untilNanos) throws BlockException {
        for (Step step = takeStep(); step != null; step = System.nanoTime() - untilNanos < 0 ? takeStep() : null) {
            long at = repairer.run(step, policy, this::addFindings);
            while (at < step.end()) {
                at = repairer.step(at, step.end(), policy, this::addFindings);
            }
        }
    }

    private @Nullable Step takeStep() throws BlockException {
        lock.lock();
        try {
            if (position >= size) {
                return null;
            }
            Step step = repairer.plan(position, size);
            position = step.end();
            return step;
        } finally {
            lock.unlock();
        }
    }

    private void addFindings(Comparison comparison) {
        undecided.addAndGet(comparison.undecidedBytes());
        absent.addAll(comparison.absentChildren());
        io.ledger.voters().forEach(voter -> unsettled.merge(voter, comparison.unsettledBytes(voter), Long::sum));
    }
}
