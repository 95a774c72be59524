package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.vote.ChecksumUpdate;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Sends the writes and flushes of a quorum's clients to its children. Thread-safe.
///
/// @param listener receives the requests that fail
record QuorumWriter(ChildIo io, Membership membership, QuorumReader reader, Consumer<QuorumEvent> listener) {
    void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int length = source.remaining();
        // A child's call may outlive this one, and a guest may change its buffer between two children.
        boolean copies = io.isRedundant();
        try (var _ = io.writeBuffers.reserve(copies ? length : 0)) {
            ByteBuffer data = copies ? ChildIo.BUFFERS.take(length).put(source).flip() : source;
            if (change(offset, length, data.slice(), flags, writeCall(offset, data, flags)) && copies) {
                ChildIo.BUFFERS.release(data);
            }
        }
        source.position(source.limit());
    }

    private static Ballot.Call<Voter> writeCall(long offset, ByteBuffer data, Set<WriteFlag> flags) {
        return (_, child) -> child.gate().write(offset, data.duplicate(), flags);
    }

    /// Declines unless all children work, and the range is free and marked.
    @Nullable
    Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        RangeLock.Hold hold = io.tryLockBlocks(offset, source.remaining());
        return hold == null ? null : hold.keepFor(() -> startLocked(record, offset, source, hold));
    }

    private @Nullable Pending startLocked(WriteRecord record, long offset, ByteBuffer source, RangeLock.Hold hold) {
        int length = source.remaining();
        long reconnections = io.reconnections();
        if (!membership.isSteady() || !io.checksums.acceptsNow(offset, length)) {
            return null;
        }
        ByteBuffer data = ChildIo.BUFFERS.take(length).put(source.duplicate()).flip();
        IoCall<Boolean, BlockException> started = io.startChange(record, offset, data, checksums(offset, length, data));
        if (started == null) {
            ChildIo.BUFFERS.release(data);
            return null;
        }
        return () -> {
            try (hold) {
                boolean isFree = started.run();
                if (!mustRepeat(reconnections)) {
                    if (isFree) {
                        ChildIo.BUFFERS.release(data);
                    }
                    return;
                }
            } catch (BlockException e) {
                if (!mustRepeat(reconnections)) {
                    throw failed(offset, length, e);
                }
            }
            boolean _ = change(offset, length, data, WriteFlag.NONE, writeCall(offset, data, WriteFlag.NONE));
        };
    }

    /// Whether a child has reconnected since [ChildIo#reconnections] has returned a number.
    private boolean mustRepeat(long reconnections) {
        return io.isRedundant() && io.reconnections() != reconnections;
    }

    private ChecksumUpdate checksums(long offset, long length, @Nullable ByteBuffer data) {
        return io.checksums.isEnabled()
                ? ChecksumUpdate.of(io.checksums, offset, length, data, reader::checkedBlock)
                : ChecksumUpdate.NONE;
    }

    private BlockException failed(long offset, long length, BlockException cause) {
        listener.accept(new QuorumEvent.Failure(io.name, offset, length));
        return cause;
    }

    /// Ignores `FAST`: a child that declined would no longer match the others.
    void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        Set<WriteFlag> all = WriteFlag.without(flags, WriteFlag.FAST);
        boolean _ =
                change(offset, length, null, flags, (_, child) -> child.gate().zero(offset, length, all));
    }

    /// Runs [ChildIo#change], and repeats it if a child has reconnected meanwhile.
    ///
    /// @param data null for zeroes
    private boolean change(
            long offset, long length, @Nullable ByteBuffer data, Set<WriteFlag> flags, Ballot.Call<Voter> call)
            throws BlockException {
        io.checksums.makeRoom();
        for (int retries = 0; ; retries++) {
            long reconnections = io.reconnections();
            boolean isLast = retries >= io.ledger.all().size() || !io.isRedundant();
            boolean hasSpare = membership.followChildren();
            try (var _ = io.lockBlocks(offset, length)) {
                ChecksumUpdate update = checksums(offset, length, data);
                boolean isFree = io.change(offset, length, flags.contains(WriteFlag.FUA), update, call);
                if (isLast || io.reconnections() == reconnections) {
                    return isFree && retries == 0;
                }
            } catch (BlockException e) {
                if (isLast || (!hasSpare && io.reconnections() == reconnections)) {
                    throw failed(offset, length, e);
                }
            }
        }
    }

    void flush() throws BlockException {
        boolean _ = membership.followChildren();
        io.flush();
        // The state beside an export that has just reconnected is out of reach until that child is admitted again.
        boolean _ = membership.followChildren();
        io.store.storeSize();
    }
}
