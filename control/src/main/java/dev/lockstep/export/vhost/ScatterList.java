package dev.lockstep.export.vhost;

import dev.lockstep.export.vhost.GuestMemory.Piece;
import java.lang.foreign.MemorySegment;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A sequence of bytes in several ranges of guest memory: the readable or the writable part of a request. Offsets
/// count from its start.
final class ScatterList {
    private enum Action {
        READ,
        WRITE,
        MARK_DIRTY
    }

    private final GuestMemory memory;
    private final List<Piece> pieces = new ArrayList<>(2);
    private long size;
    private boolean retained;

    ScatterList(GuestMemory memory) {
        this.memory = memory;
    }

    /// Appends a range of guest-physical addresses, which may span regions.
    void add(long address, long bytes) throws ProtocolViolation {
        for (long done = 0; done < bytes; ) {
            Piece piece = memory.prefix(address + done, bytes - done);
            pieces.add(piece);
            done += piece.bytes().byteSize();
        }
        size += bytes;
    }

    /// Sets whether the ranges stay mapped if the front end removes their regions.
    void setRetained(boolean retains) {
        if (retains != retained) {
            retained = retains;
            pieces.forEach(piece -> piece.region().addUsers(retains ? 1 : -1));
        }
    }

    /// Returns the size in bytes.
    long size() {
        return size;
    }

    /// Fills `target` from guest memory.
    void read(long offset, MemorySegment target) throws ProtocolViolation {
        apply(Action.READ, offset, target);
    }

    /// Copies `source` to guest memory.
    void write(long offset, MemorySegment source) throws ProtocolViolation {
        apply(Action.WRITE, offset, source);
    }

    /// Returns a range if it is contiguous, or null. After writing to it, call [#markDirty].
    @Nullable
    MemorySegment contiguous(long offset, long bytes) {
        long skip = offset;
        for (Piece piece : pieces) {
            if (skip < piece.bytes().byteSize()) {
                return skip + bytes <= piece.bytes().byteSize() ? piece.bytes().asSlice(skip, bytes) : null;
            }
            skip -= piece.bytes().byteSize();
        }
        return null;
    }

    /// Records a write to the result of [#contiguous].
    void markDirty(long offset, MemorySegment written) throws ProtocolViolation {
        apply(Action.MARK_DIRTY, offset, written);
    }

    private void apply(Action action, long offset, MemorySegment other) throws ProtocolViolation {
        long skip = offset;
        long done = 0;
        for (int index = 0; done < other.byteSize(); index++) {
            Piece piece = pieces.get(index);
            long bytes = Math.min(piece.bytes().byteSize() - skip, other.byteSize() - done);
            if (bytes <= 0) {
                skip -= piece.bytes().byteSize();
                continue;
            }
            if (action == Action.READ) {
                MemorySegment.copy(piece.bytes(), skip, other, done, bytes);
            } else {
                if (action == Action.WRITE) {
                    MemorySegment.copy(other, done, piece.bytes(), skip, bytes);
                }
                memory.markDirty(piece.guestAddress() + skip, bytes);
            }
            done += bytes;
            skip = 0;
        }
    }
}
