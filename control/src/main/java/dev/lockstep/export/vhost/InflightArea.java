package dev.lockstep.export.vhost;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.lang.foreign.MemorySegment;

/// The state that outlives this process. QEMU keeps the area until the guest resets the device, and passes it to each
/// back end that it connects to. A later release must be able to read it.
///
/// | offset | content |
/// |--:|---|
/// | 0 | the magic number |
/// | 64 | the ledger of [GuestDisk] |
/// | 4096 | for each queue, 36 KiB for [SplitRing] |
///
/// A queue's part suits the largest ring, because QEMU may start a larger one than it has announced.
record InflightArea(SharedMemory memory) implements AutoCloseable {
    static final int LEDGER_BYTES = 128;

    /// The offset of the per-descriptor flags in a queue's part.
    static final int QUEUE_HEADER_BYTES = 4096;

    /// `LSVUBLK1` in ASCII.
    private static final long MAGIC = 0x314b4c425556534cL;

    private static final int LEDGER = 64;
    private static final int HEADER_BYTES = 4096;
    private static final int QUEUE_BYTES = QUEUE_HEADER_BYTES + SplitRing.SIZE_MAX;

    /// Returns the size of an area in bytes.
    static long bytes(int queues) {
        return HEADER_BYTES + (long) queues * QUEUE_BYTES;
    }

    /// Creates the file of an empty area.
    static Descriptor create(int queues) throws IOException {
        Descriptor file = SharedMemory.createFile(bytes(queues));
        try (SharedMemory header = SharedMemory.map(file, 0, HEADER_BYTES)) {
            header.bytes().set(JAVA_LONG, 0, MAGIC);
            return file;
        } catch (IOException e) {
            file.close();
            throw e;
        }
    }

    /// Maps an area that this process or an earlier one has created.
    static InflightArea open(Descriptor file, long offset, long bytes) throws IOException {
        SharedMemory memory = SharedMemory.map(file, offset, bytes);
        if (offset % Long.BYTES != 0 || bytes < HEADER_BYTES || memory.bytes().get(JAVA_LONG, 0) != MAGIC) {
            memory.close();
            throw new ProtocolViolation("another program has created the in-flight area; restart the guest");
        }
        return new InflightArea(memory);
    }

    MemorySegment ledger() {
        return memory.bytes().asSlice(LEDGER, LEDGER_BYTES);
    }

    MemorySegment queue(int index) throws ProtocolViolation {
        if (bytes(index + 1) > memory.bytes().byteSize()) {
            throw new ProtocolViolation("the in-flight area does not cover the queue");
        }
        return memory.bytes().asSlice(bytes(index), QUEUE_BYTES);
    }

    @Override
    public void close() {
        memory.close();
    }
}
