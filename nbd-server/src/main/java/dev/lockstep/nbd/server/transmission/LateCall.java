package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.PagePipe;
import io.netty.buffer.ByteBuf;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// One of the [InlineCalls] that hangs. It owns the memory that the kernel may still access. Confined to the loop.
final class LateCall {
    /// The bytes that were in the call's pipe when it began.
    final int pipedBytes;

    private final LoopBuffers buffers;
    private final @Nullable PagePipe pipe;
    private final List<Runnable> actions = new ArrayList<>();
    private int result;

    LateCall(LoopBuffers buffers, @Nullable PagePipe pipe, int pipedBytes) {
        this.buffers = buffers;
        this.pipe = pipe;
        this.pipedBytes = pipedBytes;
    }

    /// Takes over one reference to a buffer.
    void keep(ByteBuf buffer) {
        afterwards(buffer::release);
    }

    /// Runs an action on the loop when the call has returned.
    void afterwards(Runnable action) {
        actions.add(action);
    }

    /// Reduces a write to the bytes that the call has not written, including those left in its pipe. Writing the
    /// others again could undo a newer write.
    void restorePayload(Request write) {
        if (pipe == null) {
            write.skip(result, true);
        } else {
            int taken = pipedBytes - pipe.held();
            pipe.take(write.payload().nioBuffer(taken, pipe.held()));
            write.skip(taken, result == taken);
        }
    }

    void end(int callResult) {
        result = callResult;
        actions.forEach(Runnable::run);
        if (pipe != null) {
            buffers.recycle(pipe);
        }
    }
}
