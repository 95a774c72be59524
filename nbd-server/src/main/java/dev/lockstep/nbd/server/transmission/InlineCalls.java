package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.unix.LoopThreads.LeadLost;
import io.netty.channel.EventLoop;
import java.nio.ByteBuffer;
import java.util.Objects;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The calls of an event loop to a device. They should not block, but do so on a frozen file system or a hung drive.
/// Another thread then takes over the loop, and the call ends with [LeadLost] whenever it returns. Until then, all
/// calls to that gate are declined, so it holds only one thread. Confined to the loop.
final class InlineCalls {
    final Gate gate;

    private final EventLoop loop;
    private final @Nullable BlockingJobs threads;
    private final LoopBuffers buffers = LoopBuffers.current();
    private final Consumer<LateCall> onHang;
    private final Runnable takeOver = this::takeOver;

    /// The pipe of the current call, and the bytes that it held before.
    private @Nullable PagePipe pipe;

    private int pipedBytes;

    /// @param onHang continues the step whose call hangs, without the buffers of that call
    InlineCalls(EventLoop loop, Gate gate, Consumer<LateCall> onHang) {
        this.loop = loop;
        this.gate = gate;
        this.onHang = onHang;
        threads = loop instanceof BlockingJobs jobs ? jobs : null;
    }

    /// Runs code that makes calls, in order and before the loop's next event or task.
    void defer(Runnable step) {
        if (threads == null) {
            step.run();
        } else {
            threads.defer(step);
        }
    }

    boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return call(null, () -> gate.readNow(offset, target) ? 1 : 0) > 0;
    }

    boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        return call(null, () -> gate.writeNow(offset, source) ? length : 0) > 0;
    }

    boolean spliceReadNow(long offset, int length, PagePipe target) throws BlockException {
        return call(target, () -> gate.spliceReadNow(offset, length, target) ? 1 : 0) > 0;
    }

    int storeNow(long offset, int length, PagePipe source) throws BlockException {
        return call(source, () -> gate.storeNow(offset, length, source));
    }

    @FunctionalInterface
    private interface Call {
        /// Returns 0 if the device declines. A write returns the number of bytes written.
        int run() throws BlockException;
    }

    private int call(@Nullable PagePipe used, Call call) throws BlockException {
        if (threads == null) {
            return call.run();
        }
        if (!buffers.lateCalls.isEmpty() && buffers.lateCalls.containsKey(gate)) {
            return 0;
        }
        pipe = used;
        pipedBytes = used == null ? 0 : used.held();
        int result = 0;
        long number = threads.beginCall(takeOver);
        try {
            result = call.run();
            return result;
        } finally {
            if (!threads.endCall(number)) {
                leaveLoop(result);
            }
        }
    }

    private void takeOver() {
        LateCall late = new LateCall(buffers, pipe, pipedBytes);
        buffers.lateCalls.put(gate, late);
        onHang.accept(late);
    }

    /// Runs on the thread that has lost the lead.
    private void leaveLoop(int result) {
        try {
            loop.execute(
                    () -> Objects.requireNonNull(buffers.lateCalls.remove(gate)).end(result));
        } catch (RejectedExecutionException _) {
            // The server has been closed.
        }
        throw new LeadLost();
    }
}
