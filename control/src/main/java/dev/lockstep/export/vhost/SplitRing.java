package dev.lockstep.export.vhost;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_INT_UNALIGNED;
import static java.lang.foreign.ValueLayout.JAVA_LONG_UNALIGNED;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;
import static java.lang.foreign.ValueLayout.JAVA_SHORT_UNALIGNED;

import java.lang.foreign.MemorySegment;
import java.lang.invoke.VarHandle;
import java.util.ArrayDeque;
import java.util.Queue;
import org.jspecify.annotations.Nullable;

/// The device's side of a virtio split ring. Used by one thread.
///
/// Every request that was taken is either in the used ring or flagged in the in-flight area, wherever the process is
/// killed. The next process therefore repeats exactly the unfinished requests.
final class SplitRing {
    static final int SIZE_MAX = 32768;

    /// The most buffers in one request. It is QEMU's limit, and above `seg_max`, which some drivers exceed.
    private static final int CHAIN_MAX = 1024;

    private static final long CHAIN_BYTES_MAX = 0xffffffffL;
    private static final int DESCRIPTOR_BYTES = 16;
    private static final int F_NEXT = 1;
    private static final int F_WRITE = 2;
    private static final int F_INDIRECT = 4;

    // The offsets in the available ring and in the used ring.
    private static final long FLAGS = 0;
    private static final long INDEX = 2;
    private static final long ENTRIES = 4;
    private static final int USED_ENTRY_BYTES = 8;

    /// `VRING_AVAIL_F_NO_INTERRUPT` and `VRING_USED_F_NO_NOTIFY`.
    private static final int F_SUPPRESS = 1;

    /// A flag of the used ring that drivers ignore: the guest may lack acknowledged writes unless the ledger of
    /// [GuestDisk] shows otherwise. Unlike the ledger, it is in guest memory, so it migrates with the guest.
    /// A driver clears it when it sets the ring up. A later release must be able to read it.
    private static final int F_NEEDS_LEDGER = 0x8000;

    /// The offset, in the in-flight area, of the used index up to which the flags have been cleared.
    private static final long CLEARED_INDEX = 0;

    private static final VarHandle SHORT = JAVA_SHORT.varHandle();
    private static final VarHandle BYTE = JAVA_BYTE.varHandle();

    /// The places of a ring, as addresses of the front end's process.
    ///
    /// @param logsUsed whether writes to the used ring go into the dirty log
    /// @param usedInGuest the guest-physical address of the used ring
    record Addresses(long descriptors, long used, long available, boolean logsUsed, long usedInGuest) {}

    /// The buffers of a request.
    record Chain(int head, ScatterList readable, ScatterList writable) {}

    private final GuestMemory memory;
    private final int size;
    private final boolean eventIndex;
    private final @Nullable MemorySegment inflight;

    // These are valid from [#locate] until the guest's memory changes.
    private Addresses addresses;
    private MemorySegment descriptors;
    private MemorySegment available;
    private MemorySegment used;

    /// The heads of the requests that an earlier process left unfinished.
    private final Queue<Integer> unfinished = new ArrayDeque<>();

    private char nextAvailable;
    private char nextUsed;
    private int usedFlags;

    /// The used index at the last [#needsInterrupt].
    private char checkedUsed;

    /// @param size the number of entries, a power of two
    /// @param base the first available index; ignored if there is an in-flight area
    /// @param eventIndex whether `VIRTIO_F_EVENT_IDX` was negotiated
    /// @param inflight this queue's part of the in-flight area, or null
    SplitRing(
            GuestMemory memory,
            Addresses addresses,
            int size,
            int base,
            boolean eventIndex,
            @Nullable MemorySegment inflight)
            throws ProtocolViolation {
        this.memory = memory;
        this.size = size;
        this.eventIndex = eventIndex;
        this.inflight = inflight;
        locate(addresses);
        nextUsed = load(used, INDEX);
        checkedUsed = nextUsed;
        nextAvailable = (char) base;
        usedFlags = load(used, FLAGS) & F_NEEDS_LEDGER;
        if (inflight != null) {
            recover(inflight);
        }
    }

    /// Finds the ring in the guest's current memory. After a failure, the ring must not be accessed.
    void locate(Addresses at) throws ProtocolViolation {
        addresses = at;
        descriptors = memory.ring(at.descriptors, (long) size * DESCRIPTOR_BYTES, DESCRIPTOR_BYTES);
        int eventBytes = eventIndex ? Short.BYTES : 0;
        available = memory.ring(at.available, usedEvent() + eventBytes, Short.BYTES);
        used = memory.ring(at.used, availableEvent() + eventBytes, Integer.BYTES);
    }

    private void recover(MemorySegment area) {
        if (load(area, CLEARED_INDEX) != nextUsed) {
            // The last process may have ended between publishing a request and clearing its flag.
            setInflight(used.get(JAVA_INT, usedEntry(nextUsed - 1)) & (size - 1), false);
            VarHandle.releaseFence();
            SHORT.set(area, CLEARED_INDEX, (short) nextUsed);
        }
        for (int head = 0; head < size; head++) {
            if (area.get(JAVA_BYTE, InflightArea.QUEUE_HEADER_BYTES + (long) head) != 0) {
                unfinished.add(head);
            }
        }
        nextAvailable = (char) (nextUsed + unfinished.size());
    }

    boolean needsLedger() {
        return usedFlags != 0;
    }

    void setNeedsLedger(boolean needs) throws ProtocolViolation {
        if (needs != needsLedger()) {
            usedFlags = needs ? F_NEEDS_LEDGER : 0;
            storeUsed(FLAGS, usedFlags);
        }
    }

    /// Returns the index of the next request to take.
    int base() {
        return nextAvailable;
    }

    /// Returns whether requests of an earlier process remain to be taken. They precede [#base].
    boolean hasUnfinished() {
        return !unfinished.isEmpty();
    }

    boolean hasRequest() {
        return hasUnfinished() || load(available, INDEX) != nextAvailable;
    }

    /// Takes the next request, of which there must be one. A malformed request stays in the ring.
    Chain take() throws ProtocolViolation {
        if (hasUnfinished()) {
            Chain chain = chain(unfinished.element());
            unfinished.remove();
            return chain;
        }
        int waiting = (char) (load(available, INDEX) - nextAvailable);
        if (waiting > size) {
            throw new ProtocolViolation("a ring of %d entries has %d requests".formatted(size, waiting));
        }
        Chain chain = chain(load(available, ENTRIES + (long) (nextAvailable & (size - 1)) * Short.BYTES));
        setInflight(chain.head, true);
        nextAvailable++;
        return chain;
    }

    private Chain chain(int head) throws ProtocolViolation {
        Chain chain = new Chain(head, new ScatterList(memory), new ScatterList(memory));
        MemorySegment table = descriptors;
        boolean indirect = false;
        int index = head;
        for (int buffers = 0; buffers < CHAIN_MAX; ) {
            long at = (long) index * DESCRIPTOR_BYTES;
            if (at >= table.byteSize()) {
                throw new ProtocolViolation("descriptor %d is outside its table".formatted(index));
            }
            long address = table.get(JAVA_LONG_UNALIGNED, at);
            long bytes = Integer.toUnsignedLong(table.get(JAVA_INT_UNALIGNED, at + 8));
            int flags = table.get(JAVA_SHORT_UNALIGNED, at + 12);
            index = (char) table.get(JAVA_SHORT_UNALIGNED, at + 14);
            // Keeps the compiler from loading a field again after it has been checked.
            VarHandle.acquireFence();
            if ((flags & F_INDIRECT) != 0) {
                if (indirect || (flags & F_NEXT) != 0) {
                    throw new ProtocolViolation("an indirect descriptor is nested or has a successor");
                }
                table = indirectTable(address, bytes);
                indirect = true;
                index = 0;
                continue;
            }
            if ((flags & F_WRITE) == 0 && chain.writable.size() > 0) {
                throw new ProtocolViolation("a readable buffer follows a writable one");
            }
            ((flags & F_WRITE) == 0 ? chain.readable : chain.writable).add(address, bytes);
            if (chain.readable.size() + chain.writable.size() > CHAIN_BYTES_MAX) {
                throw new ProtocolViolation("a request exceeds 4 GiB");
            }
            if ((flags & F_NEXT) == 0) {
                BlockRequest.checkFraming(chain);
                return chain;
            }
            buffers++;
        }
        throw new ProtocolViolation("a descriptor chain loops or exceeds %d buffers".formatted(CHAIN_MAX));
    }

    private MemorySegment indirectTable(long address, long bytes) throws ProtocolViolation {
        if (bytes == 0 || bytes % DESCRIPTOR_BYTES != 0 || bytes > (long) SIZE_MAX * DESCRIPTOR_BYTES) {
            throw new ProtocolViolation("an indirect table has %d bytes".formatted(bytes));
        }
        MemorySegment table = memory.prefix(address, bytes).bytes();
        if (table.byteSize() == bytes) {
            return table;
        }
        ScatterList spanning = new ScatterList(memory);
        spanning.add(address, bytes);
        MemorySegment copy = MemorySegment.ofArray(new byte[(int) bytes]);
        spanning.read(0, copy);
        return copy;
    }

    /// Publishes a completed request.
    ///
    /// @param written the number of bytes that were written to its buffers
    void complete(int head, long written) throws ProtocolViolation {
        long entry = usedEntry(nextUsed);
        used.set(JAVA_INT, entry, head);
        used.set(JAVA_INT, entry + Integer.BYTES, (int) written);
        markUsed(entry, USED_ENTRY_BYTES);
        nextUsed++;
        storeUsed(INDEX, nextUsed);
        if (inflight != null) {
            setInflight(head, false);
            VarHandle.releaseFence();
            SHORT.set(inflight, CLEARED_INDEX, (short) nextUsed);
        }
    }

    /// Returns whether the guest wants an interrupt for the requests that completed since the last call.
    boolean needsInterrupt() {
        int completed = (char) (nextUsed - checkedUsed);
        if (completed == 0) {
            return false;
        }
        checkedUsed = nextUsed;
        VarHandle.fullFence();
        return eventIndex
                ? (char) (nextUsed - load(available, usedEvent()) - 1) < completed
                : (load(available, FLAGS) & F_SUPPRESS) == 0;
    }

    /// Asks the guest to notify the device of its next request. Check [#hasRequest] afterwards.
    void enableKicks() throws ProtocolViolation {
        if (eventIndex) {
            storeUsed(availableEvent(), nextAvailable);
        }
        storeUsed(FLAGS, usedFlags);
        VarHandle.fullFence();
    }

    /// Saves the guest the notifications while the device polls. An event index does so by falling behind.
    void disableKicks() throws ProtocolViolation {
        if (!eventIndex) {
            storeUsed(FLAGS, usedFlags | F_SUPPRESS);
        }
    }

    private void setInflight(int head, boolean taken) {
        if (inflight != null) {
            VarHandle.releaseFence();
            BYTE.set(inflight, InflightArea.QUEUE_HEADER_BYTES + (long) head, (byte) (taken ? 1 : 0));
        }
    }

    private long usedEntry(int index) {
        return ENTRIES + (long) (index & (size - 1)) * USED_ENTRY_BYTES;
    }

    /// Returns the offset of `used_event` in the available ring.
    private long usedEvent() {
        return ENTRIES + (long) size * Short.BYTES;
    }

    /// Returns the offset of `avail_event` in the used ring.
    private long availableEvent() {
        return ENTRIES + (long) size * USED_ENTRY_BYTES;
    }

    private static char load(MemorySegment ring, long offset) {
        return (char) (short) SHORT.getAcquire(ring, offset);
    }

    /// Stores use a fence and a plain write, because the JVM can crash if `setRelease` hits truncated memory.
    private void storeUsed(long offset, int value) throws ProtocolViolation {
        VarHandle.releaseFence();
        SHORT.set(used, offset, (short) value);
        markUsed(offset, Short.BYTES);
    }

    private void markUsed(long offset, int bytes) throws ProtocolViolation {
        if (addresses.logsUsed) {
            memory.markDirty(addresses.usedInGuest + offset, bytes);
        }
    }
}
