package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Records;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.function.IntUnaryOperator;

/// Passes requests of whole sectors to the quorum, or to the qcow2 image above it, and checks the results against an
/// [ExpectedDisk]. It reports violations to the rig, because an image format may lie between it and the test.
/// Thread-safe.
final class HistoryDisk implements BlockDevice, Resizable {
    /// Whether a request has failed.
    volatile boolean hasFailed;

    /// Whether another server has taken over, so that any request may fail.
    volatile boolean isDeposed;

    private final HistoryRig rig;
    private final String name;
    private final BlockDevice device;
    private final ExpectedDisk expected;

    /// The offset of the sector with the number 0.
    private final long base;

    HistoryDisk(HistoryRig rig, String name, BlockDevice device, ExpectedDisk expected, long base) {
        this.rig = rig;
        this.name = name;
        this.device = device;
        this.expected = expected;
        this.base = base;
    }

    long offset(int sector) {
        return base + (long) sector * SECTOR_BYTES;
    }

    private int sector(long offset) {
        return (int) ((offset - base) / SECTOR_BYTES);
    }

    private String range(long offset, long length) {
        return "%d..%d".formatted(sector(offset), sector(offset + length));
    }

    /// Runs a request, and fails unless it is acknowledged.
    private void send(String request, IoAction<BlockException> call) throws BlockException {
        rig.log.add(name + " " + request);
        try {
            call.run();
            if (rig.isKilled()) {
                throw new BlockException(BlockException.Kind.IO, "the server is killed");
            }
        } catch (BlockException e) {
            hasFailed = true;
            rig.log.add("  %s %s: %s".formatted(name, request, e.getMessage()));
            rig.defer(() -> Invariant.SERVICE.require(isDeposed || rig.mayFail(), "%s: %s", request, e.getMessage()));
            throw e;
        }
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        long begun = expected.now();
        ByteBuffer data = target.slice();
        send("read " + range(offset, data.limit()), () -> readAsServer(offset, target, begun % 2 == 0));
        rig.defer(() -> {
            for (int index = 0; index < data.limit() / SECTOR_BYTES; index++) {
                expected.checkRead(sector(offset) + index, ExpectedDisk.versionOf(data, index), begun);
            }
        });
    }

    /// Skips a hole, or else tries a read that does not block, as an NBD server may.
    private void readAsServer(long offset, ByteBuffer target, boolean triesNow) throws BlockException {
        Extent extent = device.extents(offset, target.remaining()).getFirst();
        if (extent.kind() != Extent.Kind.DATA && extent.length() >= target.remaining()) {
            target.put(new byte[target.remaining()]);
        } else if (!triesNow || !device.readNow(offset, target)) {
            device.read(offset, target);
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        ByteBuffer data = source.slice();
        change(offset, data.limit(), it -> ExpectedDisk.versionOf(data, it), flags, () -> {
            if (!rig.dropsWrites) {
                Records.write(device, offset, source, flags, expected.now());
            }
        });
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(offset, length, _ -> 0, flags, () -> device.zero(offset, length, flags));
    }

    private void change(
            long offset, long length, IntUnaryOperator versions, Set<WriteFlag> flags, IoAction<BlockException> call)
            throws BlockException {
        ExpectedDisk.Write write = expected.beginWrite(sector(offset), sector(offset + length), versions);
        boolean isAcknowledged = false;
        try {
            send("write %d to %s %s".formatted(versions.applyAsInt(0), range(offset, length), flags), call);
            isAcknowledged = true;
        } finally {
            expected.endWrite(write, isAcknowledged, flags.contains(WriteFlag.FUA));
        }
    }

    @Override
    public void flush() throws BlockException {
        ExpectedDisk.Flush flush = expected.beginFlush();
        send("flush", device::flush);
        expected.endFlush(flush);
    }

    @Override
    public void grow(long bytes) throws BlockException {
        ExpectedDisk.Write growth = expected.beginGrowth(sector(size()), sector(bytes));
        boolean isAcknowledged = false;
        try {
            send("grow to " + sector(bytes), () -> ((Resizable) device).grow(bytes));
            isAcknowledged = true;
        } finally {
            expected.endGrowth(growth, isAcknowledged);
        }
    }

    /// Runs `quorum resize`, after which the new range must have zeroes on any kind of child.
    void growForOperator(QuorumDevice quorum, long bytes) {
        ExpectedDisk.Write growth = expected.beginGrowth(sector(size()), sector(bytes));
        try {
            send("resize to " + sector(bytes), () -> {
                quorum.prepareGrowth(bytes, (_, _) -> {});
                quorum.resize(bytes);
            });
            expected.endGrowth(growth, true);
        } catch (BlockException _) {
            expected.endGrowth(growth, false);
        }
    }

    @Override
    public void resize(long bytes) throws BlockException {
        grow(Math.max(bytes, size()));
    }

    @Override
    public boolean growsWithStaleData() {
        return ((Resizable) device).growsWithStaleData();
    }

    @Override
    public long remeasure() {
        return size();
    }

    @Override
    public long size() {
        return device.size();
    }

    @Override
    public String description() {
        return name;
    }

    @Override
    public Capabilities capabilities() {
        var below = device.capabilities();
        return new Capabilities(
                false, below.fua(), below.zero(), Capabilities.Support.NONE, SECTOR_BYTES, false, SECTOR_BYTES, true);
    }
}
