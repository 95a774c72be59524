package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.filter.TrackingFilter;
import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// A filter that reports writes, flushes and failures to an [Observer].
final class ObservedDevice extends TrackingFilter {
    /// Receives notifications on the threads of requests. Its methods must not block.
    interface Observer {
        /// Called before a request changes the device.
        default void beforeWrite() {}

        /// Called when a request that may have changed the device has finished.
        default void afterWrite() {}

        /// Called before a flush.
        default void beforeFlush() {}

        /// Called when a request has failed, before its caller receives the error.
        default void failed(BlockException cause) {}
    }

    private final Observer observer;

    ObservedDevice(BlockDevice device, Observer observer) {
        super(device);
        this.observer = observer;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        observe(() -> child.read(offset, target));
    }

    @Override
    protected boolean admit(long offset, long length, boolean mayBlock) {
        observer.beforeWrite();
        return true;
    }

    @Override
    protected void finish(long offset, long length, @Nullable BlockException failure) {
        if (failure != null) {
            report(failure);
        }
        observer.afterWrite();
    }

    @Override
    public void flush() throws BlockException {
        observer.beforeFlush();
        observe(child::flush);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        try {
            return child.readNow(offset, target);
        } catch (BlockException e) {
            report(e);
            throw e;
        }
    }

    private void observe(IoAction<BlockException> request) throws BlockException {
        try {
            request.run();
        } catch (BlockException e) {
            report(e);
            throw e;
        }
    }

    private void report(BlockException failure) {
        // A rejected fast zero is an expected outcome, and a bad block concerns no other request.
        if (failure.kind() != BlockException.Kind.UNSUPPORTED && !BadBlock.isCauseOf(failure)) {
            observer.failed(failure);
        }
    }
}
