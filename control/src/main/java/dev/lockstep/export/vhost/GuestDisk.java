package dev.lockstep.export.vhost;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.export.vhost.DiskSession.Lease;
import dev.lockstep.nbd.Export;
import java.lang.foreign.MemorySegment;
import java.lang.invoke.VarHandle;
import java.util.Arrays;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The disk of one connection, guarded against the unnoticed loss of acknowledged writes. Thread-safe.
///
/// A guest cannot be disconnected, and QEMU hides a restart of this process from it. So a ledger in the
/// [InflightArea] records which history the guest has used, and whether it has unflushed writes. Each new lease is
/// checked against the ledger. If writes may be missing, all requests fail until the guest resets the device.
final class GuestDisk {
    // The offsets in the ledger.
    private static final long LOST = 0;
    private static final long UNFLUSHED = 1;
    private static final long HISTORY = 64;

    private final DiskSession session;

    /// Guards: `ledger`, and changes of `writes` and `checked`.
    private final ReentrantLock lock = new ReentrantLock();

    /// Private memory until the front end sends an in-flight area.
    private MemorySegment ledger = MemorySegment.ofArray(new byte[InflightArea.LEDGER_BYTES]);

    /// The number of acknowledged writes that needed a flush.
    private final AtomicLong writes = new AtomicLong();

    /// The lease that was last found to have all writes.
    private volatile @Nullable Lease checked;

    GuestDisk(DiskSession session) {
        this.session = session;
    }

    Export export() {
        return session.export();
    }

    /// Continues the ledger of an in-flight area. No request may be in flight.
    void useLedger(MemorySegment shared) {
        lock.lock();
        try {
            ledger = shared;
            checked = null;
        } finally {
            lock.unlock();
        }
    }

    /// Returns the lease for a request, or null if [#awaitLease] must be called.
    @Nullable
    Lease leaseNow() {
        Lease current = checked;
        return current != null && current.equals(session.leaseNow()) ? current : null;
    }

    /// Waits for a lease and checks it against the ledger.
    ///
    /// @throws BlockException if acknowledged writes may have been lost, or the disk is unavailable
    Lease awaitLease() throws BlockException {
        while (true) {
            Lease lease = session.awaitLease();
            lock.lock();
            try {
                if (lease.equals(session.leaseNow())) {
                    check(lease);
                    return lease;
                }
            } finally {
                lock.unlock();
            }
        }
    }

    private void check(Lease lease) throws BlockException {
        if (lease.equals(checked)) {
            return;
        }
        MemorySegment history = ledger.asSlice(HISTORY, DiskSession.HISTORY_BYTES);
        byte[] recorded = history.toArray(JAVA_BYTE);
        boolean used = !Arrays.equals(recorded, new byte[recorded.length]);
        if (isSet(LOST) || (used && lease.lacksWrites(recorded, isSet(UNFLUSHED)))) {
            set(LOST, true);
            checked = null;
            throw new BlockException(
                    Kind.IO,
                    ("%s: writes that were acknowledged to the guest may have been lost, so all its requests fail; "
                                    + "restart the guest")
                            .formatted(lease.gate().description()));
        }
        history.copyFrom(MemorySegment.ofArray(Arrays.copyOf(lease.history(), recorded.length)));
        checked = lease;
    }

    /// Records a write that is about to be acknowledged and is not durable yet.
    ///
    /// @return false if the lease has ended, so that the write must be repeated
    boolean recordWrite(Lease lease) {
        lock.lock();
        try {
            if (!lease.equals(leaseNow())) {
                return false;
            }
            writes.incrementAndGet();
            set(UNFLUSHED, true);
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Flushes the disk, and records that the acknowledged writes are durable.
    void flush(Lease lease) throws BlockException {
        long covered = writes.get();
        lease.gate().flush();
        lock.lock();
        try {
            if (writes.get() == covered && lease.equals(leaseNow())) {
                set(UNFLUSHED, false);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Flushes the guest's unflushed writes, if there are any, before another process may serve the guest.
    void handOver() throws BlockException {
        boolean needed;
        lock.lock();
        try {
            needed = isSet(UNFLUSHED) && !isSet(LOST);
        } finally {
            lock.unlock();
        }
        if (needed) {
            flush(awaitLease());
        }
    }

    private boolean isSet(long flag) {
        return ledger.get(JAVA_BYTE, flag) != 0;
    }

    private void set(long flag, boolean value) {
        ledger.set(JAVA_BYTE, flag, (byte) (value ? 1 : 0));
        // The flag is stored before the request is published.
        VarHandle.releaseFence();
    }
}
