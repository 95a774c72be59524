package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.file.Completion;
import java.io.IOException;
import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// The part of a [WriteRecord] for one child of a quorum: a request to an export, or a write to the page cache.
final class ChildWrite implements WriteRecord.Step {
    private final Voter child;
    private final boolean isGuarded;
    private final long offset;
    private final ByteBuffer data;

    /// The write that has been started or executed, or null if it needs blocking code. An event loop that hangs in
    /// [#runNow] completes this late.
    private final Completion<@Nullable Pending> attempt = new Completion<>();

    /// @param isGuarded whether the write must not reach a new connection, as in [Voter#change]
    ChildWrite(Voter child, boolean isGuarded, long offset, ByteBuffer data) {
        this.child = child;
        this.isGuarded = isGuarded;
        this.offset = offset;
        this.data = data;
    }

    /// Adds the write to a record. It does not block.
    void start(WriteRecord record) {
        guard(() -> {
            Pending started = child.gate().startWriteNow(record, offset, data);
            if (started != null) {
                attempt.complete(started);
            } else if (child.isRemote()) {
                attempt.complete(null);
                record.block();
            } else {
                record.addWrite(this);
            }
        });
    }

    @Override
    public boolean runNow() {
        try {
            boolean isWritten = child.gate().writeNow(offset, data.duplicate());
            attempt.complete(isWritten ? Pending.DONE : null);
            return isWritten;
        } catch (BlockException | RuntimeException | Error e) {
            attempt.complete(() -> {
                throw e;
            });
            return false;
        }
    }

    /// Leaves the write to the thread of the ballot.
    @Override
    public void runElsewhere() {
        attempt.complete(null);
    }

    /// Returns when the child has the data. It blocks unless the record is complete.
    void await() throws IOException {
        Pending started = attempt.await();
        IoAction<IOException> write = () -> child.gate().write(offset, data.duplicate(), WriteFlag.NONE);
        if (started != null) {
            guard(started::await);
        } else if (isGuarded) {
            child.change(write);
        } else {
            write.run();
        }
    }

    private <X extends Exception> void guard(IoAction<X> requests) throws X {
        if (isGuarded) {
            child.onCheckedConnection(requests);
        } else {
            requests.run();
        }
    }
}
