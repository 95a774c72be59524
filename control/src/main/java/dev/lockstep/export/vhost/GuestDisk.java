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
/// The ledger does not migrate with the guest, so each [SplitRing] shows whether the guest may continue without it.
final class GuestDisk {
    // The offsets in the ledger.
    private static final long LOST = 0;
    private static final long UNFLUSHED = 1;
    private static final long HISTORY = 64;

    private final DiskSession session;

    /// Guards: `ledger`, `buffersWrites`, and changes of `writes` and `checked`.
    private final ReentrantLock lock = new ReentrantLock();

    /// Private memory until the front end sends an in-flight area.
    private MemorySegment ledger = MemorySegment.ofArray(new byte[InflightArea.LEDGER_BYTES]);

    /// The number of acknowledged writes that needed a flush.
    private final AtomicLong writes = new AtomicLong();

    /// The lease that was last found to have all writes.
    private volatile @Nullable Lease checked;

    /// Whether a kill of this process would lose unflushed writes, here or for another host. Assumed until a lease has
    /// been checked.
    private boolean buffersWrites = true;

    private volatile boolean needsLedger;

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
            updateNeedsLedger();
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
        if (isSet(LOST) || (isUsed() && lease.lacksWrites(history().toArray(JAVA_BYTE), isSet(UNFLUSHED)))) {
            recordLoss();
            throw new BlockException(
                    Kind.IO,
                    ("%s: writes that were acknowledged to the guest may have been lost, so all its requests fail; "
                                    + "restart the guest")
                            .formatted(lease.gate().description()));
        }
        byte[] current = Arrays.copyOf(lease.history(), DiskSession.HISTORY_BYTES);
        history().copyFrom(MemorySegment.ofArray(current));
        buffersWrites = lease.lacksWrites(current, true) || lease.logsWrites();
        updateNeedsLedger();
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
        flushed(lease, covered);
    }

    /// Completes a flush that has nothing to make durable, or returns false.
    boolean flushNow(Lease lease) {
        long covered = writes.get();
        boolean isFlushed = lease.gate().flushNow();
        if (isFlushed) {
            flushed(lease, covered);
        }
        return isFlushed;
    }

    private void flushed(Lease lease, long covered) {
        lock.lock();
        try {
            if (writes.get() == covered && lease.equals(leaseNow())) {
                set(UNFLUSHED, false);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Prepares for another process to serve the guest: flushes its unflushed writes, or else checks for a loss that
    /// an idle guest has not met yet.
    ///
    /// @param waits whether the check waits for the disk to become available
    /// @throws BlockException if unflushed writes remain
    void handOver(boolean waits) throws BlockException {
        if (isSetLocked(UNFLUSHED) && !hasLostWrites()) {
            flush(awaitLease());
        } else if (isUsed()) {
            verify(waits);
        }
    }

    /// Checks the current lease against the ledger, or begins an empty ledger with it.
    ///
    /// @param waits whether to wait for the disk to become available
    void verify(boolean waits) {
        try {
            if (!hasLostWrites() && (waits || session.leaseNow() != null)) {
                Lease _ = awaitLease();
            }
        } catch (BlockException _) {
            // The ledger has recorded a loss, and a disk that is unavailable is checked by the next request.
        }
    }

    /// Whether the ledger has a history, so that this guest has been served with it.
    boolean isUsed() {
        lock.lock();
        try {
            return !Arrays.equals(history().toArray(JAVA_BYTE), new byte[DiskSession.HISTORY_BYTES]);
        } finally {
            lock.unlock();
        }
    }

    private MemorySegment history() {
        return ledger.asSlice(HISTORY, DiskSession.HISTORY_BYTES);
    }

    boolean hasLostWrites() {
        return isSetLocked(LOST);
    }

    /// Fails all requests until the guest resets the device.
    void recordLoss() {
        lock.lock();
        try {
            set(LOST, true);
            checked = null;
        } finally {
            lock.unlock();
        }
    }

    /// Ends the connection. Writes that [#handOver] could not flush count as lost, unless they can be verified.
    void abandonUnflushed() {
        if (!session.verifiesWrites() && isSetLocked(UNFLUSHED)) {
            recordLoss();
        }
    }

    /// Whether writes have been lost, or would be if this process were killed now. It does not block.
    boolean needsLedger() {
        return needsLedger;
    }

    private void updateNeedsLedger() {
        needsLedger = isSet(LOST) || (isSet(UNFLUSHED) && buffersWrites);
    }

    private boolean isSetLocked(long flag) {
        lock.lock();
        try {
            return isSet(flag);
        } finally {
            lock.unlock();
        }
    }

    private boolean isSet(long flag) {
        return ledger.get(JAVA_BYTE, flag) != 0;
    }

    private void set(long flag, boolean value) {
        ledger.set(JAVA_BYTE, flag, (byte) (value ? 1 : 0));
        // The flag is stored before the request is published.
        VarHandle.releaseFence();
        updateNeedsLedger();
    }
}
