package dev.lockstep.colo.node;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.ChecksumMarks;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.PrimaryExecutor;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The background work on a node's checksums. It reports and retries bad blocks, settles the ranges that a crash has
/// left in doubt, renews the seals of checksums, writes changed checksums back, and sweeps the [ChecksumMarks] of a
/// pair.
final class ChecksumUpkeep {
    private static final long INTERVAL_NANOS = TimeUnit.SECONDS.toNanos(1);
    private static final int ROUNDS_PER_WRITE_BACK = 10;

    /// The longest pause between two attempts at the same blocks. A drive may take seconds to fail a read.
    private static final int RETRY_ROUNDS_MAX = 600;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final String name;
    private final NodeExecutor executor;
    private final ColoMonitor monitor;
    private final BlockExchange exchange;
    private final AtomicBoolean hasCommands = new AtomicBoolean();
    private final AtomicBoolean mayWarn = new AtomicBoolean(true);
    private final Semaphore storing = new Semaphore(1);
    private final Semaphore repairing = new Semaphore(1);
    private final Semaphore touching = new Semaphore(1);
    private final long sweepIntervalNanos;

    /// What an attempt at a repair depends on.
    private record Attempt(List<Extent> bad, List<MemberStatus.Condition> members, State state) {}

    // Only the actor's thread uses the remaining fields.
    private long roundNanos = System.nanoTime();
    private long round;
    private long sweptNanos = System.nanoTime();
    private @Nullable Attempt lastAttempt;
    private long lastAttemptRound;
    private int retryRounds;

    ChecksumUpkeep(NodeOptions options, NodeExecutor executor, ColoMonitor monitor) {
        this.name = options.name;
        this.executor = executor;
        this.monitor = monitor;
        exchange = new BlockExchange(executor, monitor, options.ioTimeout);
        sweepIntervalNanos = options.clearInterval.toNanos();
    }

    BlockExchange exchange() {
        return exchange;
    }

    /// Connects a new filter to the other members.
    void connect(ChecksumDevice device) {
        device.repairFrom(exchange, this::report);
        if (!hasCommands.getAndSet(true)) {
            monitor.register(exchange.commands());
        }
    }

    private void report(long offset) {
        String error = "the block at offset %d is unreadable or does not match its checksum".formatted(offset);
        if (mayWarn.getAndSet(false)) {
            LOG.warn("{}: {}; it is rewritten if another node has it", name, error);
        }
        monitor.report(
                new QuorumEvent.ReportBad(QuorumEvent.Operation.READ, error, PairNodes.LOCAL, offset, BLOCK_BYTES));
    }

    /// Keeps a mismatch out of the snapshots until this replica has been compared with another. A block that the image
    /// shares with a snapshot has not been written since its checksum was synced, so a crash does not explain one.
    void checkShared(long offset, long length) throws BlockException {
        ChecksumDevice device = executor.checksums().device().orElse(null);
        if (device != null && device.isUnsettled(offset, length)) {
            ReplicaState node = executor.actor().node();
            if (node.role() == Role.PRIMARY ? node.awaitsComparison() : !node.isReconciled()) {
                device.evidence().requireMatch(offset, length);
            }
        }
    }

    /// Begins the work that is due. Only the actor's thread calls this.
    void tick(ReplicaState node) {
        ChecksumDevice device = executor.checksums().device().orElse(null);
        if (device == null || System.nanoTime() - roundNanos < INTERVAL_NANOS) {
            return;
        }
        roundNanos = System.nanoTime();
        round++;
        mayWarn.set(true);
        executor.checksums().pairMarks().ifPresent(this::maintainMarks);
        Attempt attempt = new Attempt(
                device.badBlocks(),
                node.members().stream().map(MemberStatus::condition).toList(),
                node.state());
        boolean isNew = !attempt.equals(lastAttempt);
        if ((device.needsWriteBack() && (isNew || round % ROUNDS_PER_WRITE_BACK == 0))
                || (device.isUnsettled(0, device.size()) && maySettle(node))) {
            start(storing, this::settleAndWriteBack);
        } else if (device.evidence().hasDoubtedChecksums() && node.diskState() != DiskState.FAILED) {
            start(storing, () -> {
                boolean _ = executor.checksums().maintain(it -> it.evidence().renewSeals());
            });
        }
        if ((isNew || round - lastAttemptRound >= retryRounds) && repairing.availablePermits() > 0) {
            retryRounds = isNew ? 2 : Math.min(RETRY_ROUNDS_MAX, 2 * retryRounds);
            lastAttempt = attempt;
            lastAttemptRound = round;
            if (!attempt.bad.isEmpty() && node.isCurrent() && node.diskState() != DiskState.FAILED) {
                start(repairing, () -> repair(node, attempt.bad));
            }
        }
    }

    private void maintainMarks(ChecksumMarks marks) {
        if (marks.needsTouch()) {
            start(touching, marks::touch);
        }
        if (roundNanos - sweptNanos >= sweepIntervalNanos && storing.availablePermits() > 0) {
            sweptNanos = roundNanos;
            start(storing, executor.checksums()::sweepMarks);
        }
    }

    private static void start(Semaphore running, Runnable work) {
        if (running.tryAcquire()) {
            Thread.ofVirtual().name("colo-checksum-upkeep").start(() -> {
                try {
                    work.run();
                } finally {
                    running.release();
                }
            });
        }
    }

    private boolean maySettle(ReplicaState node) {
        return node.isReconciled() && !executor.journal().upkeep.suspects.isSearching();
    }

    private void settleAndWriteBack() {
        AtomicBoolean hasMore = new AtomicBoolean(true);
        boolean hasSettled = false;
        while (hasMore.getAndSet(false) && maySettle(executor.actor().node())) {
            hasSettled |= executor.checksums().maintain(device -> hasMore.set(device.settle())) && hasMore.get();
        }
        boolean _ = executor.checksums().maintain(hasSettled ? ChecksumDevice::sync : ChecksumDevice::writeBack);
    }

    private void repair(ReplicaState node, List<Extent> bad) {
        try {
            for (Extent range : bad) {
                for (long at = range.offset(); at < range.end(); at += BlockExchange.RESEND_BYTES_MAX) {
                    repair(node, at, (int) Math.min(BlockExchange.RESEND_BYTES_MAX, range.end() - at));
                }
            }
        } catch (BlockException e) {
            LOG.debug("{}: cannot repair the bad blocks: {}", name, e.getMessage());
        }
    }

    private void repair(ReplicaState node, long offset, int length) throws BlockException {
        try {
            executor.checksums().disk().read(offset, ByteBuffer.allocate(length));
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO) {
                throw e;
            }
            PrimaryExecutor primary = executor.path().primary();
            if (primary == null) {
                exchange.requestResend(node, offset, length);
            } else {
                primary.repair(offset, length);
            }
        }
    }
}
