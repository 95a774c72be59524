package dev.lockstep.nbd.server;

import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.Trigger;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.ReceivedRequest;
import dev.lockstep.nbd.server.transmission.FaultSource;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The active faults of a server. Without any, a request costs one check of an empty list.
final class FaultInjector implements FaultSource {
    private final List<Injected> injected = new CopyOnWriteArrayList<>();

    private volatile boolean over;

    private volatile @Nullable Consumer<ReceivedRequest> observer;

    /// An active fault.
    private final class Injected implements InjectedFault {
        private final ServerFault fault;
        private final Trigger.Counter counter;

        /// Ends the delays of this fault.
        private final CountDownLatch cancelled = new CountDownLatch(1);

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
            cancelled.countDown();
        }

        Verdict verdict() {
            return switch (fault.effect()) {
                case ServerFault.Nothing _ -> new Verdict(this::await, true, Reply.NORMAL, 0);
                case ServerFault.Refuse(int error) -> new Verdict(this::await, fault.late(), Reply.ERROR, error);
                case ServerFault.Drop _ -> new Verdict(this::await, fault.late(), Reply.DROPPED, 0);
                case ServerFault.Cut(int bytes) -> new Verdict(this::await, true, Reply.TRUNCATED, bytes);
                case ServerFault.Corrupt(int position) -> new Verdict(this::await, true, Reply.CORRUPTED, position);
            };
        }

        /// Waits for the delay, on the request's own thread.
        private void await() {
            long nanos = TimeUnit.NANOSECONDS.convert(fault.delay());
            if (nanos <= 0 || over) {
                return;
            }
            try {
                boolean _ = cancelled.await(nanos, TimeUnit.NANOSECONDS);
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /// Activates a fault.
    InjectedFault add(ServerFault fault) {
        Injected added = new Injected(fault);
        injected.add(added);
        return added;
    }

    /// Cancels all current and future delays.
    void end() {
        over = true;
        injected.forEach(each -> each.cancelled.countDown());
    }

    /// Sets the listener for the headers of all requests.
    void observe(Consumer<ReceivedRequest> listener) {
        observer = listener;
    }

    @Override
    public @Nullable Consumer<ReceivedRequest> observer() {
        return observer;
    }

    @Override
    public @Nullable Verdict decide(int command, long offset, long length) {
        Operation operation = injected.isEmpty() ? null : operation(command);
        if (operation == null) {
            return null;
        }
        for (Injected each : injected) {
            if (each.counter.picks(operation, offset, length)) {
                return each.verdict();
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
