package dev.lockstep.block.open;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CompressedTarget;
import dev.lockstep.block.Placing;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.graph.StepObserver;
import java.nio.ByteBuffer;

/// A device together with the filters for its common options, as one node. Closing it closes the
/// device. Compressed writes, allocation and step events bypass the filters.
final class Owning extends ResizableFilter implements CompressedTarget, Placing, StepObserver {
    private final BlockDevice device;
    private final StepObserver observer;

    Owning(BlockDevice filters, BlockDevice device) {
        super(filters);
        this.device = device;
        observer = StepObserver.of(device);
    }

    @Override
    public int compressedUnit() {
        return device instanceof CompressedTarget compressed ? compressed.compressedUnit() : 0;
    }

    @Override
    public Compressed compress(long offset, ByteBuffer source) throws BlockException {
        return ((CompressedTarget) device).compress(offset, source);
    }

    @Override
    public boolean placesOnWrite() {
        return device instanceof Placing placing && placing.placesOnWrite();
    }

    @Override
    public boolean place(long offset, long length) throws BlockException {
        return device instanceof Placing placing && placing.place(offset, length);
    }

    @Override
    public void before(Step step) {
        observer.before(step);
    }

    @Override
    public void close() throws BlockException {
        device.close();
    }
}
