package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.Trigger;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.ReceivedRequest;
import dev.lockstep.nbd.server.InjectedFault;
import dev.lockstep.nbd.server.ServerFault;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The active faults of a server. Without any, a request costs one check of an empty list.
public final class Faults {
    private final List<Injected> injected = new CopyOnWriteArrayList<>();

    /// Guards: over, and every fault's removed. Condition: `changed` wakes the delayed requests.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private boolean over;

    private volatile @Nullable Consumer<ReceivedRequest> observer;

    /// An active fault.
    private final class Injected implements InjectedFault {
        private final ServerFault fault;
        private final Trigger.Counter counter;
        private boolean removed;

        Injected(ServerFault fault) {
            this.fault = fault;
            this.counter = new Trigger.Counter(fault.when());
        }

        @Override
        public long hits() {
            return counter.picked();
        }

        @Override
        public void remove() {
            injected.remove(this);
            lock.lock();
            try {
                removed = true;
                changed.signalAll();
            } finally {
                lock.unlock();
            }
        }
    }

    /// The fault decision for one request.
    final class Verdict {
        private final Injected rule;

        private Verdict(Injected rule) {
            this.rule = rule;
        }

        ServerFault.Effect effect() {
            return rule.fault.effect();
        }

        /// Whether the device sees the request.
        boolean reachesDevice() {
            return rule.fault.late()
                    || switch (rule.fault.effect()) {
                        case ServerFault.Refuse _, ServerFault.Drop _ -> false;
                        case ServerFault.Nothing _, ServerFault.Cut _, ServerFault.Corrupt _ -> true;
                    };
        }

        /// Waits for the delay, on the request's own thread.
        void await() {
            long left = TimeUnit.NANOSECONDS.convert(rule.fault.delay());
            if (left == 0) {
                return;
            }
            lock.lock();
            try {
                while (!over && !rule.removed && left > 0) {
                    left = changed.awaitNanos(left);
                }
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            } finally {
                lock.unlock();
            }
        }
    }

    public InjectedFault add(ServerFault fault) {
        Injected added = new Injected(fault);
        injected.add(added);
        return added;
    }

    /// Cancels all current and future delays.
    public void end() {
        lock.lock();
        try {
            over = true;
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Sets the listener for the headers of all requests.
    public void observe(Consumer<ReceivedRequest> listener) {
        observer = listener;
    }

    /// Passes a request to the observer, if there is one. Called on the event loop.
    void report(String export, RequestHeader header) {
        Consumer<ReceivedRequest> listener = observer;
        if (listener != null) {
            listener.accept(new ReceivedRequest(
                    export, ReceivedRequest.Command.of(header.type), header.origin, header.length, header.flags));
        }
    }

    /// Decides which fault applies to a request. Called on the event loop.
    @Nullable
    Verdict decide(RequestHeader header) {
        return injected.isEmpty() ? null : decide(operation(header.type), header);
    }

    private @Nullable Verdict decide(@Nullable Operation operation, RequestHeader header) {
        if (operation == null) {
            return null;
        }
        for (Injected each : injected) {
            if (each.counter.picks(operation, header.offset, header.length)) {
                return new Verdict(each);
            }
        }
        return null;
    }

    private static @Nullable Operation operation(int command) {
        return switch (command) {
            case NbdProtocol.CMD_READ, NbdProtocol.CMD_CACHE -> Operation.READ;
            case NbdProtocol.CMD_WRITE -> Operation.WRITE;
            case NbdProtocol.CMD_WRITE_ZEROES -> Operation.ZERO;
            case NbdProtocol.CMD_TRIM -> Operation.DISCARD;
            case NbdProtocol.CMD_FLUSH -> Operation.FLUSH;
            case NbdProtocol.CMD_BLOCK_STATUS -> Operation.EXTENTS;
            default -> null;
        };
    }
}
