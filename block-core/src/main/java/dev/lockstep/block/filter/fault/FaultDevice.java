package dev.lockstep.block.filter.fault;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// A filter that delays or fails the requests that match its rules. Rules can be added and removed while requests
/// are in flight.
///
/// A non-blocking `now` request that might match is declined, so rules count only blocking requests.
public final class FaultDevice extends ResizableFilter implements Abortable {
    private final Gate gate;
    private final List<Rule> rules;

    /// Guards: aborted, and every rule's removed. Condition: `changed` wakes the delayed requests.
    private final ReentrantLock lock;

    private final Condition changed;
    private @Nullable BlockException aborted;

    /// Creates a filter with initial rules.
    public FaultDevice(Gate child, Fault... faults) {
        super(child);
        this.gate = child;
        rules = new CopyOnWriteArrayList<>();
        lock = new ReentrantLock();
        changed = lock.newCondition();
        for (Fault fault : faults) {
            add(fault);
        }
    }

    /// Creates a filter that shares the present and future rules of another, with their counts.
    public FaultDevice(FaultDevice shared, Gate child) {
        super(child);
        this.gate = child;
        rules = shared.rules;
        lock = shared.lock;
        changed = shared.changed;
    }

    /// An active fault.
    public final class Rule {
        private final Fault fault;
        private final Trigger.Counter counter;
        private boolean removed;

        private Rule(Fault fault) {
            this.fault = fault;
            this.counter = new Trigger.Counter(fault.when());
        }

        /// How many requests it has delayed or failed, those waiting now included.
        public long hits() {
            return counter.picked();
        }

        /// Removes the rule. Requests that it delays continue immediately.
        public void remove() {
            rules.remove(this);
            lock.lock();
            try {
                removed = true;
                changed.signalAll();
            } finally {
                lock.unlock();
            }
        }
    }

    /// Activates a fault, after the existing ones.
    public Rule add(Fault fault) {
        Rule rule = new Rule(fault);
        rules.add(rule);
        return rule;
    }

    /// Removes all rules.
    public void clear() {
        rules.forEach(Rule::remove);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        run(Operation.READ, offset, length, () -> child.read(offset, target));
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int length = source.remaining();
        run(Operation.WRITE, offset, length, () -> child.write(offset, source, flags));
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        run(Operation.ZERO, offset, length, () -> child.zero(offset, length, flags));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        run(Operation.DISCARD, offset, length, () -> child.discard(offset, length));
    }

    @Override
    public void flush() throws BlockException {
        run(Operation.FLUSH, 0, size(), child::flush);
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        injectFaults(Operation.EXTENTS, offset, length, false);
        List<Extent> found = child.extents(offset, length);
        injectFaults(Operation.EXTENTS, offset, length, true);
        return found;
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return !mayPick(Operation.READ, offset, target.remaining()) && child.readNow(offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return !mayPick(Operation.WRITE, offset, source.remaining()) && child.writeNow(offset, source);
    }

    /// Fails the requests that are held or delayed here, and aborts the child.
    @Override
    public void abort(BlockException cause) {
        lock.lock();
        try {
            // Threads that have not woken yet get the first cause.
            if (aborted == null) {
                aborted = cause;
            }
            changed.signalAll();
        } finally {
            lock.unlock();
        }
        if (gate.device() instanceof Abortable abortable) {
            abortable.abort(cause);
        }
    }

    private void run(Operation operation, long offset, long length, IoAction<BlockException> request)
            throws BlockException {
        injectFaults(operation, offset, length, false);
        request.run();
        injectFaults(operation, offset, length, true);
    }

    private boolean mayPick(Operation operation, long offset, long length) {
        for (Rule rule : rules) {
            if (rule.fault.when().matches(operation, offset, length)) {
                return true;
            }
        }
        return false;
    }

    private void injectFaults(Operation operation, long offset, long length, boolean late) throws BlockException {
        for (Rule rule : rules) {
            if (rule.fault.late() == late && rule.counter.picks(operation, offset, length)) {
                await(rule);
                Kind error = rule.fault.error();
                if (error != null) {
                    throw injected(error, operation, offset, length);
                }
            }
        }
    }

    private BlockException injected(Kind error, Operation operation, long offset, long length) {
        return BlockException.at(
                error, this, operation.toString().toLowerCase(Locale.ROOT), offset, length, "injected fault");
    }

    private void await(Rule rule) throws BlockException {
        Duration delay = rule.fault.delay();
        if (delay.isZero()) {
            return;
        }
        long left = TimeUnit.NANOSECONDS.convert(delay);
        lock.lock();
        try {
            while (!rule.removed && left > 0) {
                BlockException cause = aborted;
                if (cause != null) {
                    throw cause.again();
                }
                left = changed.awaitNanos(left);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(Kind.GONE, description() + ": interrupted while delayed", e);
        } finally {
            lock.unlock();
        }
    }
}
