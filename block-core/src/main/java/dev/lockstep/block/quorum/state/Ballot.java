package dev.lockstep.block.quorum.state;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Waiter;
import dev.lockstep.block.file.IoPool;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// One request that is sent to several participants in parallel, and its results.
///
/// The time-out begins when the outcome is certain. Storage that the request depends on is therefore never given up,
/// and neither is any if all of it is slow. A participant that times out goes offline.
public final class Ballot<P extends Participant> {
    /// The request to run on one participant.
    @FunctionalInterface
    public interface Call<P> {
        void run(int index, P participant) throws IOException;
    }

    /// Limits the platform threads of all ballots. Further calls use virtual threads.
    private static final Semaphore SYNC_THREADS = new Semaphore(32);

    private final List<P> participants;
    private final int enough;

    /// Whether a participant that times out goes offline.
    private final boolean isBinding;

    private final Waiter waiter = new Waiter();
    private Executor threads = Thread::startVirtualThread;

    /// Whether no call is awaited any more.
    private volatile boolean isOver;

    /// Guards the fields below, which do not change after the ballot has returned.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<@Nullable BlockException> failures;
    private final BitSet running = new BitSet();
    private final BitSet skipped = new BitSet();
    private int successes;
    private long certainNanos;
    private boolean isCertain;
    private boolean isComplete = true;

    private Ballot(List<P> participants, int enough, boolean isBinding) {
        this.participants = participants;
        this.enough = enough;
        this.isBinding = isBinding;
        failures = new ArrayList<>();
        for (P participant : participants) {
            BlockException offline = participant.offline;
            (offline == null ? running : skipped).set(failures.size());
            failures.add(offline);
        }
        update();
    }

    /// Runs a request on the participants that are online. An interrupt does not end the wait.
    ///
    /// @param enough the number of successes that the request needs
    /// @param timeout null to wait for all, in which case the first uses the calling thread
    public static <P extends Participant> Ballot<P> hold(
            List<P> participants, int enough, @Nullable Duration timeout, Call<P> call) {
        return hold(participants, enough, timeout, _ -> false, call);
    }

    /// Runs a request, and waits only briefly for suspects, so that a hung file system costs one time-out.
    ///
    /// @param isSuspect whether a file beside a participant has already timed out
    public static <P extends Participant> Ballot<P> hold(
            List<P> participants, int enough, @Nullable Duration timeout, Predicate<P> isSuspect, Call<P> call) {
        return new Ballot<>(participants, enough, true).await(timeout, isSuspect, call);
    }

    /// Begins a request whose calls the caller starts itself, on the participants that are not skipped. It then
    /// collects their results with [#await] or [#collect].
    public static <P extends Participant> Ballot<P> begin(List<P> participants, int enough) {
        return new Ballot<>(participants, enough, true);
    }

    /// Gives the calls platform threads, because they sync. A virtual thread would pass that on, which costs two more
    /// wake-ups.
    public Ballot<P> syncing() {
        threads = call -> IoPool.start(SYNC_THREADS, call);
        return this;
    }

    /// Runs calls that do not block on the calling thread.
    public Ballot<P> collect(Call<P> call) {
        for (int index = 0; index < participants.size(); index++) {
            if (!wasSkipped(index)) {
                run(index, call);
            }
        }
        return this;
    }

    /// Runs a request that changes nothing, and abandons it after a tenth of the time-out. The participant stays
    /// online, because only the answers of others can show that it is dispensable.
    public static <P extends Participant> Ballot<P> attempt(P participant, Duration timeout, Call<P> call) {
        return new Ballot<>(List.of(participant), 0, false).await(timeout, _ -> true, call);
    }

    /// Runs the calls and waits for them, as [#hold(List, int, Duration, Predicate, Call)] describes.
    public Ballot<P> await(@Nullable Duration timeout, Predicate<P> isSuspect, Call<P> call) {
        for (int index = participants.size() - 1; index >= 0; index--) {
            int own = index;
            if (wasSkipped(own)) {
                continue;
            }
            if (own == 0 && timeout == null) {
                run(own, call);
            } else {
                threads.execute(() -> run(own, call));
            }
        }
        long brief = timeout == null ? Waiter.UNLIMITED : timeout.toNanos() / Participant.SUSPECT_DIVISOR;
        for (long nanos = brief; !waiter.await(() -> isOver, nanos) && timeout != null; ) {
            nanos = giveUpIfLate(timeout, isSuspect.or(Participant::isOverdue));
        }
        return this;
    }

    private void run(int index, Call<P> call) {
        P participant = participants.get(index);
        BlockException failure = null;
        try {
            call.run(index, participant);
        } catch (IOException e) {
            failure = Participant.asBlockException(e);
        } catch (RuntimeException | Error e) {
            failure = new BlockException(Kind.IO, participant + ": " + e, e);
        }
        lock.lock();
        try {
            if (!running.get(index)) {
                participant.detachedCalls.decrementAndGet();
                return;
            }
            running.clear(index);
            failures.set(index, failure);
            successes += failure == null && participant.counts() ? 1 : 0;
            update();
        } finally {
            lock.unlock();
        }
        if (isOver) {
            waiter.wake();
        }
    }

    private void update() {
        if (!isCertain && (successes >= enough || successes + awaited() < enough)) {
            isCertain = true;
            certainNanos = System.nanoTime();
        }
        isOver = running.isEmpty();
    }

    /// Returns the number of running calls on which the outcome may depend.
    private int awaited() {
        int count = 0;
        for (int index = running.nextSetBit(0); index >= 0; index = running.nextSetBit(index + 1)) {
            P participant = participants.get(index);
            count += participant.counts() || participant.isWriteOnly() ? 1 : 0;
        }
        return count;
    }

    /// Gives up the calls whose time is over, and returns the nanoseconds until the next check.
    private long giveUpIfLate(Duration timeout, Predicate<P> isSuspect) {
        lock.lock();
        try {
            long brief = timeout.toNanos() / Participant.SUSPECT_DIVISOR;
            long waited = isCertain ? System.nanoTime() - certainNanos : 0;
            long left = (waited < brief ? brief : timeout.toNanos()) - waited;
            if (left > 0
                    && (waited < brief
                            || !running.stream().mapToObj(participants::get).allMatch(isSuspect))) {
                return Math.min(left, brief);
            }
            giveUp(timeout);
            return Waiter.UNLIMITED;
        } finally {
            lock.unlock();
        }
    }

    private void giveUp(Duration timeout) {
        for (int index : running.stream().toArray()) {
            P late = participants.get(index);
            if (!late.isWriteOnly()) {
                var cause = new BlockException(
                        Kind.TIMEOUT, "%s: no response within %d s".formatted(late, timeout.toSeconds()));
                late.detachedCalls.incrementAndGet();
                if (isBinding) {
                    late.offline = cause;
                }
                failures.set(index, cause);
                running.clear(index);
                isComplete = false;
            }
        }
        isOver = running.isEmpty();
    }

    /// Whether all calls have returned, so that their buffers are free.
    public boolean isComplete() {
        return isComplete;
    }

    /// Whether a participant was offline before the request.
    public boolean wasSkipped(int index) {
        return skipped.get(index);
    }

    public @Nullable BlockException failure(int index) {
        return failures.get(index);
    }

    public List<P> succeeded() {
        List<P> found = new ArrayList<>(participants.size());
        for (int index = 0; index < participants.size(); index++) {
            if (failure(index) == null) {
                found.add(participants.get(index));
            }
        }
        return found;
    }

    /// Returns the first error of the most frequent kind; empty if none has failed.
    public Optional<BlockException> mostCommonFailure() {
        List<BlockException> all = failures.stream().flatMap(Stream::ofNullable).toList();
        return all.stream()
                .max(Comparator.comparingLong(one ->
                        all.stream().filter(other -> other.kind() == one.kind()).count()))
                .map(BlockException::again);
    }
}
