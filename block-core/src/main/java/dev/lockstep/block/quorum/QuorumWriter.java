package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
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
            Ballot.Call<Voter> write = (_, child) -> child.gate().write(offset, data.duplicate(), flags);
            if (change(offset, length, data.slice(), flags, write) && copies) {
                ChildIo.BUFFERS.release(data);
            }
        }
        source.position(source.limit());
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
                ChecksumUpdate update = io.checksums.isEnabled()
                        ? ChecksumUpdate.of(io.checksums, offset, length, data, reader::checkedBlock)
                        : ChecksumUpdate.NONE;
                boolean isFree = io.change(offset, length, flags.contains(WriteFlag.FUA), update, call);
                if (isLast || io.reconnections() == reconnections) {
                    return isFree && retries == 0;
                }
            } catch (BlockException e) {
                if (isLast || (!hasSpare && io.reconnections() == reconnections)) {
                    listener.accept(new QuorumEvent.Failure(io.name, offset, length));
                    throw e;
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
