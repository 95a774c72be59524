package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.member.Arrival;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import dev.lockstep.block.quorum.vote.Fill;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// The background work of a quorum: it takes children back, resynchronises them, computes the missing checksums,
/// scrubs, and maintains the state files.
///
/// Its thread runs while the quorum has a state, an export, a fault or a schedule, so any other quorum that is never
/// closed does not keep one.
final class Upkeep {
    private static final Duration INTERVAL = Duration.ofSeconds(1);
    private static final Duration REOPEN_INTERVAL = Duration.ofSeconds(10);
    private static final int ROUNDS_PER_SWEEP = 5;
    private static final int ROUNDS_PER_REPAIR = 60;

    /// While clients are active, each sweep writes this many batches of checksums, so that a page collects changes.
    private static final int BATCHES_PER_SWEEP = 4;

    /// A pass that makes no progress is followed by a pause of this many times its duration.
    private static final int PAUSE_FACTOR = 20;

    private final ChildIo io;
    private final Ledger ledger;
    private final Membership membership;
    private final Repairer repairer;
    final Backfill backfill;
    final QuorumScrub scrubbed;
    private final Semaphore running = new Semaphore(1);
    private final CountDownLatch stopped = new CountDownLatch(1);

    // Only the thread that holds `running` uses the fields below.

    /// The fills of the present pass, which precede its comparisons.
    private final Map<Voter, Fill> fills = new HashMap<>();

    /// The children of the present or the last pass.
    private List<Voter> targets = List.of();

    private List<Voter> online = List.of();
    private long clientRequests;
    private long cursor;
    private long rounds;
    private long passNanos;
    private long leftBytes;
    private long pausedUntilNanos = System.nanoTime();

    Upkeep(ChildIo io, Membership membership, Repairer repairer) {
        this.io = io;
        this.membership = membership;
        this.repairer = repairer;
        backfill = new Backfill(io, repairer);
        scrubbed = new QuorumScrub(io, repairer, () -> stopped.getCount() == 0);
        ledger = io.ledger;
    }

    /// Starts the thread unless it runs. It does not block.
    void wake() {
        if (stopped.getCount() > 0 && (io.isRedundant() || io.store.isStarted()) && running.tryAcquire()) {
            Thread.ofVirtual().name("quorum-upkeep").start(this::run);
        }
    }

    private void run() {
        try {
            boolean isBusy = backfill();
            while (!stopped.await(isBusy ? 0 : INTERVAL.toNanos(), TimeUnit.NANOSECONDS) && isNeeded()) {
                isBusy = round(false);
            }
        } catch (InterruptedException _) {
            return;
        } finally {
            running.release();
        }
        if (isNeeded()) {
            wake();
        }
    }

    private boolean isNeeded() {
        return io.store.isStarted()
                || scrubbed.scrub.isEnabled()
                || (io.settings.writes() && pendingBytes(candidates()) > 0)
                || ledger.voters().stream().anyMatch(it -> it.isRemote() || !it.isWorking());
    }

    /// Ends the thread, and returns false if it hangs.
    boolean stop() {
        stopped.countDown();
        try {
            return running.tryAcquire(io.settings.ioTimeout().multipliedBy(2).toNanos(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    /// Does the work of about one interval, and returns whether there is more to do at once.
    ///
    /// @param isEager whether to do also what is not due
    boolean round(boolean isEager) {
        try {
            if (membership.followChildren()) {
                membership.admitReturned();
            }
            ledger.voters().forEach(this::probeIfIdle);
            restoreChildren(
                    it -> isEager || (!it.isAttached && !it.isForeign) || System.nanoTime() - it.nextReopenNanos >= 0);
            if (!online.equals(ledger.online()) || isEager) {
                online = ledger.online();
                pausedUntilNanos = System.nanoTime();
            }
            boolean sweeps = ++rounds % ROUNDS_PER_SWEEP == 0 || isEager;
            boolean hasChecksumsToWrite = maintainChecksums(sweeps, isEager);
            io.store.refresh();
            if (sweeps) {
                membership.followFiles();
                ledger.voters().forEach(this::checkPlace);
                io.store.sweep(io.locks);
            }
            if (!io.settings.writes()) {
                return false;
            }
            if (membership.pollAdmissions() || rounds % ROUNDS_PER_REPAIR == 0 || isEager) {
                repairDamage();
            }
            if (System.nanoTime() - pausedUntilNanos >= 0 && resync()) {
                return true;
            }
            completeReplacement();
            if (backfill() || hasChecksumsToWrite) {
                return true;
            }
            scrubbed.scrub.advance();
            return false;
        } catch (BlockException e) {
            ChildIo.LOG.debug("{}: the resync is repeated later", io.description(), e);
            return false;
        }
    }

    /// Compares the damaged ranges again. A repair may have failed while its drive did, or no request has tried one.
    private void repairDamage() throws BlockException {
        Progress untilStopped = (_, _) -> {
            if (stopped.getCount() == 0) {
                throw new BlockException(Kind.GONE, "the quorum is being closed");
            }
        };
        for (Voter voter : ledger.working()) {
            RangeSet damaged = ledger.query(() -> voter.damaged.within(0, ledger.size()));
            repairer.repairAll(damaged, repairer.usual, untilStopped, _ -> {});
        }
    }

    private boolean maintainChecksums(boolean sweeps, boolean isEager) {
        long before = clientRequests;
        clientRequests = io.requests.sum();
        int batches = clientRequests == before || isEager ? Integer.MAX_VALUE : sweeps ? BATCHES_PER_SWEEP : 0;
        return io.checksums.maintain(io.locks, batches, System.nanoTime() + INTERVAL.toNanos(), isEager);
    }

    /// Computes checksums for about one interval, and returns whether more are missing.
    private boolean backfill() {
        long began = System.nanoTime();
        try {
            return io.settings.writes()
                    && backfill.run(() -> System.nanoTime() - began < INTERVAL.toNanos() && stopped.getCount() > 0);
        } catch (BlockException e) {
            ChildIo.LOG.debug("{}: the checksums are computed later", io.description(), e);
            return false;
        }
    }

    /// Swaps in the new child of a replacement that a restart has interrupted.
    private void completeReplacement() throws BlockException {
        for (Voter voter : ledger.voters()) {
            if (!voter.isMember() && io.replacement.compareAndSet(null, voter.source)) {
                try {
                    new Replacement(io, membership, repairer).swapIfDue(voter);
                } finally {
                    io.replacement.set(null);
                }
            }
        }
    }

    /// Notices the loss of an export that has had no request since the last round. The probe counts as a request, so
    /// an idle export gets one in every second round.
    private void probeIfIdle(Voter voter) {
        boolean isIdle = !voter.wasAsked;
        voter.wasAsked = isIdle;
        if (voter.isRemote() && voter.isReady() && voter.failure == null && (isIdle || voter.disconnection() != null)) {
            try {
                voter.probe(io.settings.ioTimeout(), () -> readFirstSector(voter));
            } catch (BlockException e) {
                io.report(voter, Operation.FLUSH, e, 0, ledger.size());
            }
        }
    }

    /// Fails unless a child answers and is connected. A bad sector is an answer, and a format may answer from its
    /// cached tables. The flush of a disconnected export waits for its `reconnect-delay`.
    private static void readFirstSector(Voter voter) throws BlockException {
        try {
            voter.gate().read(0, ByteBuffer.allocate((int)
                    Math.min(SECTOR_BYTES, voter.gate().size())));
        } catch (BlockException e) {
            if (e.kind() != Kind.IO) {
                throw e;
            }
        }
        if (voter.disconnection() != null && voter.source.remote() instanceof BlockDevice export) {
            export.flush();
        }
    }

    /// Tests the children that have failed or hung, and takes back those that work. Any thread may call it.
    void restoreChildren(Predicate<Voter> reconnects) {
        for (Voter voter : ledger.voters()) {
            if (!voter.isHung()
                    && (!voter.isWorking() || io.rejectsWrites(voter))
                    && !(voter.isAttached && passesTest(voter))
                    && reconnects.test(voter)
                    && !(voter.isDisplaced
                            && voter.isAttached
                            && !membership.uniqueRanges(voter).isEmpty())) {
                voter.nextReopenNanos =
                        System.nanoTime() + (voter.isAttached || voter.isForeign ? REOPEN_INTERVAL.toNanos() : 0);
                membership.reconnect(voter);
            }
        }
    }

    private boolean passesTest(Voter voter) {
        BlockException failure = voter.failure;
        try {
            voter.probe(io.settings.ioTimeout(), () -> {
                Gate gate = voter.gate();
                gate.flush();
                if (gate.size() < ledger.size()) {
                    gate.grow(ledger.size());
                }
                readFirstSector(voter);
            });
        } catch (BlockException e) {
            // A drive may report the loss of its cache only once.
            ledger.flushes.noteSync(voter, e);
            boolean _ = ledger.flushes.endFlush(voter, ledger.flushes.beginFlush(voter), false);
            voter.failure = e;
            return false;
        }
        if (!voter.isOnline()) {
            // A request that began before the time-out may time out too.
            try (var _ = io.lockAll()) {
                if (voter.isAttached && !voter.isHung()) {
                    voter.offline = null;
                }
            }
        }
        voter.failure = null;
        return !io.rejectsWrites(voter) && (failure == null || failure.kind() != Kind.READ_ONLY);
    }

    /// Notices a file that was deleted or replaced. The open file stays in use, because its data is intact.
    private void checkPlace(Voter voter) {
        if (!voter.isReady() || voter.isHung() || voter.source.file() == null) {
            return;
        }
        boolean wasDisplaced = voter.isDisplaced;
        try {
            voter.probe(
                    io.settings.ioTimeout(),
                    () -> voter.isDisplaced = !Arrival.isInPlace(voter) && !voter.isRedirected());
            if (voter.isDisplaced && !wasDisplaced) {
                throw new BlockException(Kind.GONE, voter + " has been deleted, moved or replaced");
            }
        } catch (BlockException e) {
            io.report(voter, Operation.FLUSH, e, 0, ledger.size());
        }
    }

    private List<Voter> candidates() {
        return ledger.query(() -> ledger.working().stream()
                .filter(it -> !it.missed.isEmpty() && !it.source.equals(io.replacement.get()))
                .toList());
    }

    private long pendingBytes(List<Voter> children) {
        return ledger.query(() -> ledger.unsettled(0, ledger.size()).count()
                + children.stream().mapToLong(it -> it.missed.count()).sum());
    }

    /// Continues the pass over the unsettled and missed ranges. A child that fails is left out until the next round.
    private boolean resync() throws BlockException {
        long began = System.nanoTime();
        if (cursor == 0) {
            targets = candidates();
        }
        while (System.nanoTime() - began < INTERVAL.toNanos() && stopped.getCount() > 0) {
            boolean _ = membership.followChildren();
            List<Voter> working = candidates();
            boolean isFilling = false;
            for (Voter child : working) {
                isFilling |=
                        fills.computeIfAbsent(child, _ -> new Fill(io, child)).step();
            }
            if (isFilling) {
                continue;
            }
            Run next = ledger.query(() -> Stream.concat(
                            Stream.of(ledger.nextUnsettled(cursor)),
                            working.stream().map(it -> it.missed.next(cursor)))
                    .min(Comparator.comparingLong(Run::first))
                    .orElseThrow());
            if (next.first() >= ledger.size()) {
                passNanos += System.nanoTime() - began;
                // After a failure the pass continues behind it, so that one unwritable sector does not stop the rest.
                if (targets.stream().allMatch(it -> it.failure == null || !it.isOnline())) {
                    endPass();
                }
                targets = working;
                return false;
            }
            Run pages = Comparison.wholePages(next);
            cursor = repairer.step(pages.first(), Math.min(pages.end(), ledger.size()), repairer.usual, _ -> {});
        }
        passNanos += System.nanoTime() - began;
        return true;
    }

    private void endPass() {
        fills.clear();
        long left = pendingBytes(candidates());
        pausedUntilNanos = System.nanoTime() + (left > 0 && left == leftBytes ? PAUSE_FACTOR * passNanos : 0);
        leftBytes = left;
        cursor = 0;
        passNanos = 0;
    }
}
