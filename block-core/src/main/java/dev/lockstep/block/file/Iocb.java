package dev.lockstep.block.file;

import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// The control block of one `io_submit` request, with the one-element list that points to it
/// (linux/aio_abi.h):
///
///     struct iocb { u64 data; u32 key, rw_flags; u16 opcode; s16 priority; u32 fd;
///                   u64 buffer, length; s64 offset; u64 reserved; u32 flags, eventfd; }
///
/// The completion is a `struct io_event { u64 data, obj; s64 res, res2; }`.
final class Iocb {
    static final long BYTES = 128;
    static final int EVENT_BYTES = 32;

    /// The offset of the result in an event.
    static final int EVENT_RESULT = 16;

    private static final int RW_FLAGS = 12;
    private static final int OPCODE = 16;
    private static final int FD = 20;
    private static final int BUFFER = 24;
    private static final int LENGTH = 32;
    private static final int OFFSET = 40;
    private static final int LIST = 64;

    /// An operation with its opcode from aio_abi.h.
    enum Operation {
        READ(0),
        WRITE(1);

        private final short opcode;

        Operation(int opcode) {
            this.opcode = (short) opcode;
        }
    }

    private final long address;
    private final ByteBuffer fields;

    /// @param tag is returned in the event's `data`
    /// @param memory at least [#BYTES]
    Iocb(long tag, MemorySegment memory) {
        address = memory.address();
        fields = memory.asByteBuffer().order(ByteOrder.nativeOrder());
        fields.putLong(0, tag).putLong(LIST, address);
    }

    /// @param mayWait whether `io_submit` waits for a lock or the drive's queue, instead of failing the request
    void set(Operation operation, int fd, long buffer, long length, long offset, boolean mayWait) {
        fields.putInt(RW_FLAGS, mayWait ? 0 : Posix.RWF_NOWAIT);
        fields.putShort(OPCODE, operation.opcode).putInt(FD, fd);
        fields.putLong(BUFFER, buffer).putLong(LENGTH, length).putLong(OFFSET, offset);
    }

    long address() {
        return address;
    }

    /// Returns the address of the one-element list for `io_submit`.
    long list() {
        return address + LIST;
    }
}
