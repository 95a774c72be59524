package dev.lockstep.export.vhost;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;

import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.lang.foreign.MemorySegment;
import java.lang.invoke.VarHandle;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.NavigableMap;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// The memory regions of a guest, and the dirty log of its live migration. It is changed only while all queues are
/// paused. A region that is removed stays mapped until the requests that use it have ended.
final class GuestMemory implements AutoCloseable {
    static final int REGIONS_MAX = 509;

    /// One bit of the dirty log stands for 4 KiB.
    private static final int LOG_PAGE_SHIFT = 12;

    private static final VarHandle LOG_WORD = JAVA_INT.varHandle();

    /// @param frontEndAddress the address in the front end's process, which `SET_VRING_ADDR` uses
    private record Region(long frontEndAddress, SharedMemory memory) {}

    /// A range of guest memory within one region.
    record Piece(long guestAddress, MemorySegment bytes, SharedMemory region) {}

    /// The regions by their guest-physical addresses, which descriptors use. A virtio-mem device can have hundreds.
    private final NavigableMap<Long, Region> regions = new TreeMap<>();

    private @Nullable SharedMemory log;

    /// The length of the log's start that can be updated atomically, in whole words.
    private long atomicLogBytes;

    private boolean logging;

    /// Maps the region that a message describes at its position.
    void add(ByteBuffer description, Descriptor file) throws IOException {
        long guestAddress = description.getLong();
        long bytes = description.getLong();
        long frontEndAddress = description.getLong();
        long mapped = regions.values().stream()
                .mapToLong(region -> region.memory.bytes().byteSize())
                .sum();
        if (regions.size() == REGIONS_MAX || bytes > SharedMemory.BYTES_MAX - mapped) {
            throw new ProtocolViolation("the memory exceeds %d regions or 64 TiB".formatted(REGIONS_MAX));
        }
        Region added = new Region(frontEndAddress, SharedMemory.map(file, description.getLong(), bytes));
        Region replaced = regions.put(guestAddress, added);
        if (replaced != null) {
            replaced.memory.close();
        }
    }

    /// Removes the region that a message describes at its position.
    void remove(ByteBuffer description) throws ProtocolViolation {
        long guestAddress = description.getLong();
        Region found = regions.remove(guestAddress);
        if (found == null) {
            throw new ProtocolViolation("no memory region is at 0x%x".formatted(guestAddress));
        }
        found.memory.close();
    }

    void removeAll() {
        regions.values().forEach(region -> region.memory.close());
        regions.clear();
    }

    /// Returns the start of a range of guest-physical addresses, up to the end of its region.
    Piece prefix(long address, long bytes) throws ProtocolViolation {
        Map.Entry<Long, Region> below = regions.floorEntry(address);
        if (below != null) {
            SharedMemory region = below.getValue().memory;
            long offset = address - below.getKey();
            long left = region.bytes().byteSize() - offset;
            if (offset >= 0 && left > 0) {
                return new Piece(address, region.bytes().asSlice(offset, Math.min(bytes, left)), region);
            }
        }
        throw new ProtocolViolation("address 0x%x is outside the guest's memory".formatted(address));
    }

    /// Returns a part of a ring, which must lie within one region.
    MemorySegment ring(long frontEndAddress, long bytes, int alignment) throws ProtocolViolation {
        for (Region region : regions.values()) {
            MemorySegment all = region.memory.bytes();
            long offset = frontEndAddress - region.frontEndAddress;
            if (offset >= 0 && offset <= all.byteSize() - bytes && (all.address() + offset) % alignment == 0) {
                return all.asSlice(offset, bytes);
            }
        }
        throw new ProtocolViolation(
                "the ring at 0x%x is misaligned or outside the guest's memory".formatted(frontEndAddress));
    }

    /// Replaces the dirty log. That of cloud-hypervisor can have any length.
    void setLog(Descriptor file, long offset, long bytes) throws IOException {
        SharedMemory next = SharedMemory.map(file, offset, bytes);
        closeLog();
        log = next;
        atomicLogBytes = SharedMemory.isSealed(file) && offset % Integer.BYTES == 0 ? bytes & -Integer.BYTES : 0;
    }

    void setLogging(boolean enabled) {
        logging = enabled;
    }

    /// Returns whether a migration is running and the front end has yet to send the dirty log.
    boolean awaitsLog() {
        return logging && log == null;
    }

    /// Records a completed write to guest memory, if a migration is running.
    ///
    /// The log has other writers, so setting one bit takes an atomic update. That is safe only if the log cannot be
    /// truncated, as with QEMU and cloud-hypervisor. Otherwise all eight bits of the byte are set.
    void markDirty(long address, long bytes) throws ProtocolViolation {
        if (!logging || log == null) {
            return;
        }
        long first = address >>> LOG_PAGE_SHIFT;
        long last = (address + bytes - 1) >>> LOG_PAGE_SHIFT;
        if (last < first || last / Byte.SIZE >= log.bytes().byteSize()) {
            throw new ProtocolViolation("address 0x%x is outside the dirty log".formatted(address));
        }
        for (long page = first; page <= last; page++) {
            if (page / Byte.SIZE < atomicLogBytes) {
                int _ = (int) LOG_WORD.getAndBitwiseOr(
                        log.bytes(), page / Integer.SIZE * Integer.BYTES, 1 << (int) (page % Integer.SIZE));
            } else {
                VarHandle.releaseFence();
                log.bytes().set(JAVA_BYTE, page / Byte.SIZE, (byte) -1);
            }
        }
    }

    private void closeLog() {
        if (log != null) {
            log.close();
            log = null;
        }
    }

    @Override
    public void close() {
        removeAll();
        closeLog();
    }
}
