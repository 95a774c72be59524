package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.BufferPool;
import dev.lockstep.block.ByteBudget;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.ExtentMaps;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.copy.SparseSink;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Sends requests to the children of a quorum, and reports and records their failures. Thread-safe.
public final class ChildIo {
    /// The log of all layers, under the name of the device.
    public static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.block.quorum.QuorumDevice");

    /// The buffers of calls that may outlive their requests.
    public static final BufferPool BUFFERS = BufferPool.SHARED;

    private static final long HOLE_BYTES_MAX = 1L << 30;

    public final String name;
    public final Settings settings;
    public final Ledger ledger;
    public final ChecksumTable checksums;
    public final StateStore store;

    /// Orders overlapping requests. A change of the children locks everything.
    public final RangeLock locks = new RangeLock();

    /// Limits the copies of the clients' writes.
    public final ByteBudget writeBuffers = new ByteBudget(Budgets.QUORUM_COPIES);

    private final AtomicBoolean isProbing = new AtomicBoolean();

    public final FaultListener listener;

    /// The new child of a replacement in progress, or null. The resync leaves it to the replacement.
    public final AtomicReference<@Nullable ChildSource> replacement = new AtomicReference<>();

    /// Counts the reads and writes of clients.
    public final LongAdder requests = new LongAdder();

    /// Called when there may be work for the upkeep.
    public volatile Runnable onFault = () -> {};

    public ChildIo(String name, Settings settings, FaultListener listener, ServerState server) {
        this.name = name;
        this.settings = settings;
        this.listener = listener;
        ledger = new Ledger(server);
        checksums = new ChecksumTable(settings, ledger);
        store = new StateStore(settings, ledger, checksums, server);
    }

    public String description() {
        return name.isEmpty() ? "quorum" : "quorum " + name;
    }

    public BlockException invalid(String reason) {
        return new BlockException(Kind.INVALID, "%s: %s".formatted(description(), reason));
    }

    public RangeLock.Hold lockAll() {
        return locks.exclusive(0, Long.MAX_VALUE);
    }

    /// Locks the blocks of a range exclusively.
    public RangeLock.Hold lockBlocks(long offset, long length) {
        Run blocks = Comparison.wholePages(new Run(offset, offset + length));
        return locks.exclusive(blocks.first(), blocks.end() - blocks.first());
    }

    /// Locks like [#lockBlocks], or returns null if that might block.
    public RangeLock.@Nullable Hold tryLockBlocks(long offset, long length) {
        Run blocks = Comparison.wholePages(new Run(offset, offset + length));
        return locks.tryExclusive(blocks.first(), blocks.end() - blocks.first());
    }

    /// Whether the children that pass a test are enough for a read. The write-only ones count as they do for a write.
    public boolean isReadQuorum(Predicate<Voter> responds) {
        int count = 0;
        for (Voter child : ledger.all()) {
            count += child.isMember() && (child.isWriteOnly() || responds.test(child)) ? 1 : 0;
        }
        return count >= readThreshold();
    }

    /// Returns how many children must respond for a read. Without votes that is one, as in QEMU, unless another server
    /// can take an export's state over: the children that are left may then have old data.
    public int readThreshold() {
        boolean needsThreshold = settings.votes()
                || ledger.voters().stream().anyMatch(it -> it.copy != null && it.source.file() == null);
        return needsThreshold ? settings.threshold() : 1;
    }

    /// Whether some children have enough members for a write.
    public boolean reachThreshold(List<Voter> children) {
        int count = 0;
        for (Voter child : children) {
            count += child.isMember() ? 1 : 0;
        }
        return count >= settings.threshold();
    }

    /// Whether another child could serve instead of one that hangs.
    public boolean isRedundant() {
        return ledger.voters().size() > 1;
    }

    public boolean rejectsWrites(Voter voter) {
        return settings.writes() && voter.gate().capabilities().readOnly();
    }

    /// Counts the connections that the children have replaced by themselves.
    public long reconnections() {
        long count = 0;
        for (Voter voter : ledger.voters()) {
            count += voter.reconnections();
        }
        return count;
    }

    /// Runs a request, whose failures are reported for a range.
    public Ballot<Voter> hold(
            List<Voter> asked, int enough, Operation operation, long offset, long length, Ballot.Call<Voter> call) {
        boolean isGuarded = operation == Operation.WRITE && isRedundant();
        Ballot<Voter> ballot = begin(asked, enough);
        await(
                operation == Operation.FLUSH ? ballot.syncing() : ballot,
                isGuarded ? (index, voter) -> voter.change(() -> call.run(index, voter)) : call);
        return reportFailures(asked, ballot, operation, offset, length);
    }

    private Ballot<Voter> reportFailures(
            List<Voter> asked, Ballot<Voter> ballot, Operation operation, long offset, long length) {
        boolean isGuarded = operation == Operation.WRITE && isRedundant();
        for (int index = 0; index < asked.size(); index++) {
            BlockException failure = ballot.failure(index);
            if (failure != null
                    && !ballot.wasSkipped(index)
                    && !(isGuarded && asked.get(index).hasReconnected())) {
                report(asked.get(index), operation, failure, offset, length);
            }
        }
        return ballot;
    }

    /// Runs a read on one child, and abandons it if that is slow, which steers further reads away from the child.
    Ballot<Voter> attemptRead(Voter voter, long offset, long length, Ballot.Call<Voter> call) {
        voter.wasAsked = true;
        Ballot<Voter> ballot = Ballot.attempt(voter, settings.ioTimeout(), call);
        BlockException failure = ballot.failure(0);
        if (!ballot.isComplete()) {
            voter.noteRead(settings.ioTimeout().toNanos() / 10);
        } else if (failure != null && !ballot.wasSkipped(0)) {
            report(voter, Operation.READ, failure, offset, length);
        }
        return ballot;
    }

    /// Repeats a read that a child has answered on the others in the background, which measures their speed.
    public void probeOthers(Voter asked, long offset, long length) {
        List<Voter> others = ledger.voters().stream()
                .filter(it -> it.isOnline() && !it.equals(asked))
                .toList();
        if (!others.isEmpty() && !isProbing.getAndSet(true)) {
            Thread.startVirtualThread(() -> {
                try (RangeLock.@Nullable Hold hold = locks.tryShared(offset, length)) {
                    if (hold != null && offset + length <= ledger.size()) {
                        Readings.timed(this, others, offset, (int) length).close();
                    }
                } finally {
                    isProbing.set(false);
                }
            });
        }
    }

    /// Begins a ballot that waits for at least as many children as the quorum needs to stay at its threshold.
    private Ballot<Voter> begin(List<Voter> asked, int enough) {
        int needed = settings.threshold();
        for (Voter other : ledger.voters()) {
            if (!asked.contains(other)) {
                needed -= other.isOnline() && other.isMember() ? 1 : 0;
            } else if (!other.wasAsked) {
                other.wasAsked = true;
            }
        }
        return Ballot.begin(asked, Math.max(enough, needed));
    }

    private Ballot<Voter> await(Ballot<Voter> ballot, Ballot.Call<Voter> call) {
        return ballot.await(
                isRedundant() ? settings.ioTimeout() : null,
                it -> it.checksums.isOverdue() || Stream.ofNullable(it.copy).anyMatch(StateCopy::isOverdue),
                call);
    }

    public void report(Voter voter, Operation operation, BlockException failure, long offset, long length) {
        boolean isTracked = isRedundant() && !voter.isWriteOnly();
        if (operation == Operation.FLUSH
                || (isTracked && (operation == Operation.WRITE || failure.kind() != Kind.IO))) {
            voter.failure = failure;
        } else {
            ledger.setDamaged(voter, offset, offset + length, true);
        }
        voter.report("failed: " + failure.getMessage());
        listener.onFault(voter, operation, failure.getMessage(), offset, length);
        onFault.run();
    }

    /// Runs a write or a zero request on all children. The caller holds the lock of its blocks.
    ///
    /// @return whether the request's buffer is free
    public boolean change(long offset, long length, boolean isDurable, ChecksumUpdate update, Ballot.Call<Voter> call)
            throws BlockException {
        requests.increment();
        store.intend(offset, length);
        checksums.announce(StateRecord.starts(store.last().sequence()), update);
        if (!isDurable) {
            return send(offset, length, false, update, call);
        }
        store.storeSize();
        try (var _ = checksums.writeLog()) {
            return send(offset, length, true, update, call);
        }
    }

    private boolean send(long offset, long length, boolean isDurable, ChecksumUpdate update, Ballot.Call<Voter> call)
            throws BlockException {
        long end = offset + length;
        long losses = ledger.flushes.losses();
        List<Voter> all = ledger.all();
        List<RangeSet> syncs =
                isDurable ? all.stream().map(ledger.flushes::beginDurableWrite).toList() : List.of();
        Ballot<Voter> ballot = hold(all, settings.threshold(), Operation.WRITE, offset, length, call);
        for (int index = 0; index < syncs.size(); index++) {
            Voter voter = all.get(index);
            boolean isLoss = !ballot.wasSkipped(index) && ledger.flushes.noteSync(voter, ballot.failure(index));
            boolean _ = ledger.flushes.endFlush(voter, syncs.get(index), !isLoss);
        }
        return commit(ballot, offset, end, isDurable, update, losses);
    }

    /// Starts a write of whole blocks as a record, unless it must wait for the state files or a child is not current
    /// in its range. The caller holds the lock of its blocks.
    ///
    /// @return the rest of [#change], which must be called; null if nothing has been started
    public @Nullable IoCall<Boolean, BlockException> startChange(
            WriteRecord record, long offset, ByteBuffer data, ChecksumUpdate update) {
        int length = data.remaining();
        List<Voter> all = ledger.all();
        if (ledger.plainVoters(offset, offset + length).size() < ledger.voters().size()
                || !store.intendNow(offset, length)) {
            return null;
        }
        requests.increment();
        checksums.announce(StateRecord.starts(store.last().sequence()), update);
        long losses = ledger.flushes.losses();
        Ballot<Voter> ballot = begin(all, settings.threshold());
        List<ChildWrite> writes = new ArrayList<>(all.size());
        for (int index = 0; index < all.size(); index++) {
            writes.add(new ChildWrite(all.get(index), isRedundant(), offset, data));
            if (ballot.wasSkipped(index)) {
                record.block();
            } else {
                writes.getLast().start(record);
            }
        }
        Ballot.Call<Voter> call = (index, _) -> writes.get(index).await();
        return () -> {
            reportFailures(
                    all,
                    record.isComplete() ? ballot.collect(call) : await(ballot, call),
                    Operation.WRITE,
                    offset,
                    length);
            return commit(ballot, offset, offset + length, false, update, losses);
        };
    }

    /// Records the outcome of a write, and returns whether its buffer is free.
    ///
    /// @param losses the value of [FlushTracker#losses] before the write
    private boolean commit(
            Ballot<Voter> ballot, long offset, long end, boolean isDurable, ChecksumUpdate update, long losses)
            throws BlockException {
        List<Voter> writers = ballot.succeeded();
        try {
            if (!reachThreshold(writers)) {
                throw failure(ballot);
            }
            List<Voter> outdated = ledger.outdated(writers, offset, end);
            if (!outdated.isEmpty() && !reachThreshold(without(writers, outdated))) {
                List<Voter> flushed = isDurable ? outdated : flush(outdated, 1).succeeded();
                flushed.forEach(it -> ledger.makeCurrent(it, RangeSet.of(offset, end), () -> true));
                ledger.diverge();
            }
            if (!ledger.commitWrite(writers, offset, end, isDurable, losses)) {
                throw failure(ballot);
            }
            checksums.apply(update);
            if (writers.size() < ledger.all().size() || !outdated.isEmpty() || losses != ledger.flushes.losses()) {
                store.storeMarks();
            }
            return ballot.isComplete();
        } catch (BlockException e) {
            ledger.unsettle(RangeSet.of(offset, end));
            throw e;
        }
    }

    /// Returns the children that serve reads, without some.
    private static List<Voter> without(List<Voter> children, List<Voter> omitted) {
        return children.stream()
                .filter(it -> !it.isWriteOnly() && !omitted.contains(it))
                .toList();
    }

    /// Writes some ranges to a child sparsely, from a buffer that begins at an offset.
    ///
    /// @param stored a buffer into which the data must read back, or null
    Ballot<Voter> rewrite(
            Voter child, RangeSet ranges, long offset, ByteBuffer data, boolean isBlank, @Nullable ByteBuffer stored) {
        Ballot<Voter> ballot = hold(List.of(child), 0, Operation.WRITE, offset, data.limit(), (_, _) -> {
            Gate gate = child.gate();
            Sink sink = Sink.of(gate, CopyOptions.DEFAULT.with(isBlank, false));
            for (Run run : ranges.runs()) {
                ByteBuffer part = data.slice((int) (run.first() - offset), (int) (run.end() - run.first()));
                new SparseSink(sink, CopyOptions.SPARSE_BYTES_DEFAULT).put(run.first(), part.duplicate());
                if (stored != null) {
                    gate.read(run.first(), stored.clear().limit(part.limit()));
                    if (!stored.flip().equals(part)) {
                        throw BlockException.at(
                                Kind.IO, gate, "repair", run.first(), part.limit(), "the data does not read back");
                    }
                }
            }
        });
        child.repairedBytes.addAndGet(ballot.failure(0) == null ? ranges.count() : 0);
        return ballot;
    }

    /// Flushes all children for a client. The caller then stores the ledger's marks.
    public void flush() throws BlockException {
        AtomicBoolean isSafe = new AtomicBoolean(true);
        Ballot<Voter> ballot;
        try (var _ = checksums.writeLog()) {
            ballot = flush(ledger.all(), settings.threshold(), isSafe);
        }
        boolean hasLostWrites = ledger.flushes.pollLostWrites();
        List<Voter> flushed = ballot.succeeded();
        if (!reachThreshold(flushed) || flushed.stream().noneMatch(Voter::counts) || !isSafe.get()) {
            throw failure(ballot);
        }
        if (hasLostWrites) {
            throw new BlockException(
                    Kind.IO,
                    description()
                            + ": flush: the only child with some writes has failed before it flushed them; repeat the writes");
        }
    }

    /// Flushes some children. One that fails has missed its unflushed writes.
    public Ballot<Voter> flush(List<Voter> asked, int enough) {
        return flush(asked, enough, new AtomicBoolean());
    }

    /// Returns the children whose flush succeeds, after their concurrent flushes, of which only one may report a loss.
    List<Voter> flushRepairs(List<Voter> asked) {
        List<Voter> flushed = flush(asked, 0).succeeded();
        flushed.forEach(ledger.flushes::awaitFlushes);
        return flushed;
    }

    private Ballot<Voter> flush(List<Voter> asked, int enough, AtomicBoolean isSafe) {
        List<RangeSet> covered = asked.stream().map(ledger.flushes::beginFlush).toList();
        Ballot.Call<Voter> flush = (_, voter) -> voter.gate().flush();
        Ballot<Voter> ballot = hold(asked, enough, Operation.FLUSH, 0, ledger.size(), flush);
        for (int index = 0; index < asked.size(); index++) {
            Voter voter = asked.get(index);
            boolean succeeded = ballot.failure(index) == null;
            boolean _ = !ballot.wasSkipped(index) && ledger.flushes.noteSync(voter, ballot.failure(index));
            // A flush does not cover the writes of an earlier connection.
            if (!ledger.flushes.endFlush(voter, covered.get(index), succeeded && !voter.hasReconnected())) {
                isSafe.set(false);
            }
            if (succeeded && (!isRedundant() || voter.isWriteOnly())) {
                voter.failure = null;
            }
        }
        return ballot;
    }

    public BlockException failure(Ballot<Voter> ballot) {
        String reason = ": no child that serves reads has completed the request; see `lockstep quorum status`";
        return ballot.mostCommonFailure().orElseGet(() -> new BlockException(Kind.IO, description() + reason));
    }

    /// Returns the extents of each child; null for one that has failed. A failure is no fault, but a time-out is.
    public List<@Nullable List<Extent>> extents(
            List<Voter> asked, int enough, long offset, long length, boolean firstOnly) {
        var answers = new AtomicReferenceArray<List<Extent>>(asked.size());
        Ballot<Voter> ballot = await(
                begin(asked, enough),
                (index, voter) -> answers.set(
                        index, ExtentLimit.run(firstOnly, () -> voter.gate().extents(offset, length))));
        List<@Nullable List<Extent>> found = new ArrayList<>();
        for (int index = 0; index < asked.size(); index++) {
            BlockException failure = ballot.failure(index);
            found.add(failure == null && !asked.get(index).hasReconnected() ? answers.get(index) : null);
            if (failure != null
                    && !ballot.wasSkipped(index)
                    && !asked.get(index).isOnline()) {
                report(asked.get(index), Operation.READ, failure, offset, length);
            }
        }
        return found;
    }

    /// Returns the parts of a range in which any of some children may have data.
    public RangeSet dataRanges(List<Voter> asked, long first, long end) {
        return ExtentMaps.data(first, end, at -> extents(asked, 0, at, end - at, false));
    }

    /// Returns the end of the zeroes, up to 1 GiB, that all of some children report at the start of a range.
    /// As in a read, only two current children outweigh a checksum.
    public long holeEnd(List<Voter> asked, long first, long end) {
        long length = Math.min(HOLE_BYTES_MAX, end - first);
        long reported = ExtentMaps.holeEnd(first, first + length, extents(asked, 0, first, length, true));
        return ledger.plainVoters(first, reported).size() > 1
                ? reported
                : Math.min(
                        reported,
                        checksums.dataRanges(first, reported).next(first).first());
    }
}
