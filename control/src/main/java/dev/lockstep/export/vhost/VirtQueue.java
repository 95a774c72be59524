package dev.lockstep.export.vhost;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The settings of one queue, and its thread while it runs. The connection's thread changes them after [#pause].
final class VirtQueue implements QueueWorker.Owner, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    /// What the queues of a connection share.
    interface Device {
        /// Returns the export's name for messages.
        String name();

        GuestMemory memory();

        @Nullable
        InflightArea inflight();

        /// Returns whether the front end has negotiated a virtio feature.
        boolean has(long feature);

        /// Returns the memory that blocked requests hold, in bytes.
        AtomicLong heldBytes();

        /// Examines a ring before its thread starts.
        ///
        /// @param base the index at which the front end expects the queue to continue
        void starting(int index, int base, SplitRing ring) throws ProtocolViolation;

        BlockRequest.Context context(ByteBuffer scratch);

        /// Returns whether the connection has ended. Thread-safe.
        boolean isAbandoned();
    }

    private final Device device;
    private final int index;

    private int size;
    private int base;
    private boolean enabled;
    private SplitRing.@Nullable Addresses addresses;
    private @Nullable Descriptor kick;
    private @Nullable Descriptor call;
    private @Nullable Descriptor error;
    private @Nullable ByteBuffer scratch;
    private @Nullable QueueWorker worker;

    /// Whether a fault has been logged. A guest could otherwise fill the log.
    private boolean warned;

    VirtQueue(Device device, int index) {
        this.device = device;
        this.index = index;
    }

    void setSize(int entries) throws ProtocolViolation {
        if (Integer.bitCount(entries) != 1 || entries < 0 || entries > SplitRing.SIZE_MAX) {
            throw new ProtocolViolation("a ring cannot have %d entries".formatted(entries));
        }
        drain();
        size = entries;
    }

    void setBase(int next) {
        drain();
        base = next;
    }

    /// Disabling drains the queue, because cloud-hypervisor takes a snapshot or ends a migration without stopping it.
    void setEnabled(boolean serves) {
        if (!serves) {
            drain();
        }
        enabled = serves;
    }

    void setAddresses(SplitRing.Addresses next) {
        addresses = next;
    }

    /// Sets the eventfd for the guest's notifications, which starts the queue. Null stops it.
    void setKick(@Nullable Descriptor next) {
        drain();
        release(kick);
        kick = next;
        if (next != null) {
            next.setBlocking(false);
        }
    }

    /// Sets the eventfd for interrupts, or null if the front end polls.
    void setCall(@Nullable Descriptor next) {
        release(call);
        call = next;
    }

    void setError(@Nullable Descriptor next) {
        release(error);
        error = next;
    }

    /// Stops a drained queue, and returns the index of its next request.
    ///
    /// @param lacksWrites whether the guest's acknowledged writes may be missing
    int stop(boolean lacksWrites) {
        if (kick != null && addresses != null && size > 0) {
            try {
                openRing(addresses, null).setNeedsLedger(lacksWrites);
            } catch (ProtocolViolation | InternalError _) {
                // The ring is not in guest memory, so no back end can serve it.
            }
        }
        setKick(null);
        return base;
    }

    private SplitRing openRing(SplitRing.Addresses at, @Nullable MemorySegment inflight) throws ProtocolViolation {
        return new SplitRing(device.memory(), at, size, base, device.has(FrontEnd.F_EVENT_INDEX), inflight);
    }

    /// Keeps the queue's thread from using its settings and guest memory until [#resume]. Requests stay in flight.
    void pause() {
        if (worker != null && !worker.pause()) {
            drain();
        }
    }

    /// Completes the requests in flight, and takes no further ones until [#resume]. This waits for the disk.
    void drain() {
        if (worker != null) {
            base = worker.stop(Objects.requireNonNull(addresses));
            scratch = worker.holdsScratch() ? null : scratch;
            worker = null;
        }
    }

    /// Continues or starts the thread if the queue is fully set up. A malformed ring is examined again.
    ///
    /// @return whether the thread was started
    boolean resume() {
        boolean mayRun = (enabled || !device.has(FrontEnd.F_PROTOCOL_FEATURES))
                && !device.memory().awaitsLog();
        if (kick == null || addresses == null || size == 0 || !mayRun) {
            return false;
        }
        if (worker != null) {
            worker.resume(addresses);
            return false;
        }
        if (scratch == null) {
            scratch = CopyBuffers.take();
        }
        try {
            InflightArea inflight = device.inflight();
            SplitRing ring = openRing(addresses, inflight == null ? null : inflight.queue(index));
            device.starting(index, base, ring);
            worker = new QueueWorker(
                    "vhost-queue-" + index, this, ring, device.context(scratch), kick, device.heldBytes());
            return true;
        } catch (IOException e) {
            reportFault(String.valueOf(e.getMessage()));
            return false;
        }
    }

    @Override
    public void interrupt() {
        if (call != null) {
            call.signal();
        }
    }

    @Override
    public void reportFault(String reason) {
        if (!warned) {
            LOG.warn("{}: queue {} has stopped until the guest resets the device: {}", device.name(), index, reason);
            warned = true;
        }
        if (error != null) {
            error.signal();
        }
    }

    @Override
    public boolean isAbandoned() {
        return device.isAbandoned();
    }

    private static void release(@Nullable Descriptor descriptor) {
        if (descriptor != null) {
            descriptor.close();
        }
    }

    @Override
    public void close() {
        setKick(null);
        setCall(null);
        setError(null);
        if (scratch != null) {
            CopyBuffers.giveBack(scratch);
            scratch = null;
        }
    }
}
