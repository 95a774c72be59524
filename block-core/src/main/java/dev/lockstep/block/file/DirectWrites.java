package dev.lockstep.block.file;

import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.WriteRecord.Progress;
import dev.lockstep.block.file.Iocb.Operation;
import dev.lockstep.block.file.NativeAio.Transfer;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;

/// The direct writes to one file that are parts of a [WriteRecord]. Those of a tick share one `io_submit`. That call
/// hangs on a frozen file system, so files do not share it. Thread-safe.
///
/// They omit `RWF_NOWAIT`, with which Linux rejects every write that would have to update the file's modification time.
/// The call can therefore wait for the disk, and on some file systems, such as FUSE, it executes the whole write. It
/// then starts a pause of the file's [InlineWrites].
final class DirectWrites implements WriteRecord.Step {
    private final Queue<Transfer> queued = new ConcurrentLinkedQueue<>();
    private final InlineWrites pauses;

    DirectWrites(InlineWrites pauses) {
        this.pauses = pauses;
    }

    /// Adds a write of an aligned buffer to a record. [NativeAio] must be available.
    ///
    /// @return whether the whole buffer has been written
    Completion<Boolean> start(WriteRecord record, int fd, long offset, ByteBuffer source) {
        int length = source.remaining();
        Completion<Boolean> written = new Completion<>();
        queued.add(new Transfer(
                Operation.WRITE,
                fd,
                Transfers.address(source),
                length,
                offset,
                done -> written.complete(done == length)));
        record.addSend(this);
        record.addReply(new Write(this, written));
        return written;
    }

    @Override
    public boolean runNow() {
        List<Transfer> batch = new ArrayList<>();
        for (Transfer transfer = queued.poll(); transfer != null; transfer = queued.poll()) {
            batch.add(transfer);
        }
        if (!batch.isEmpty()) {
            NativeAio aio = Objects.requireNonNull(NativeAio.shared());
            pauses.submitAndLearn(() -> aio.submit(batch, /* mayWait= */ true));
        }
        return true;
    }

    @Override
    public void runElsewhere() {
        Thread.startVirtualThread(this::runNow);
    }

    private record Write(DirectWrites connection, Completion<Boolean> written) implements WriteRecord.Reply {
        @Override
        public Progress progress() {
            if (!written.isDone()) {
                return Progress.WAITING;
            }
            return written.await() ? Progress.COMPLETE : Progress.BLOCKED;
        }

        @Override
        public void readConnection() {
            boolean _ = written.await();
        }
    }
}
