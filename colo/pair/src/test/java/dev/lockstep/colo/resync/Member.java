package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.ChecksumCache;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.integrity.RecoveryExport;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.Peers;
import dev.lockstep.colo.replication.Recorder;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;

/// A member whose last block has the value 1, and whose checksum for it is not durable yet.
final class Member {
    static final int SIZE = 2 << 20;
    static final int LAST = SIZE - BLOCK_BYTES;

    final Gate image;
    final Gate file = new Gate(new MemoryDevice(3 << 20));
    ChecksumDevice device;

    /// Whether it is the node of a pair instead.
    boolean isPair;

    Member() throws BlockException {
        this(SIZE);
    }

    Member(long size) throws BlockException {
        image = new Gate(new MemoryDevice(size));
        device = open();
        device.write(LAST, lastBlock(1), WriteFlag.NONE);
    }

    private ByteBuffer lastBlock(int value) {
        return block(value).limit((int) Math.min(BLOCK_BYTES, image.size() - LAST));
    }

    ChecksumDevice open() throws BlockException {
        ChecksumDevice opened = ChecksumDevice.open(image, file, new ChecksumCache(1));
        opened.setSettlesByComparison(isPair);
        opened.useMarks(() -> List.of(Extent.of(0, SIZE, Extent.Kind.DATA)));
        return opened;
    }

    Member damage(int value) throws BlockException {
        image.write(LAST, lastBlock(value), WriteFlag.NONE);
        return this;
    }

    Member crash() throws BlockException {
        device = open();
        return this;
    }

    LocalDisk disk() {
        OutOfSyncTracker marks = new OutOfSyncTracker(image.size(), null);
        if (!isPair) {
            marks.useMembers();
        }
        return new LocalDisk(new Gate(device), new Gate(device), marks, Optional.empty(), () -> Optional.of(device));
    }

    PairDevice promote() {
        return new PairDevice(disk(), new Recorder());
    }

    AttachedPeer join(PairDevice primary, boolean hasAllWrites) {
        AttachedPeer peer = Peers.attach(primary, device);
        peer.repairSource = hasAllWrites;
        peer.exports = suffix -> suffix.equals(ScrubDevice.EXPORT_SUFFIX)
                ? ScrubDevice.ofSecondary(disk(), () -> {})
                : new RecoveryExport(new Gate(device), disk());
        return peer;
    }

    static ByteBuffer block(int value) {
        return ByteBuffer.allocate(BLOCK_BYTES).putInt(0, value);
    }

    static int read(BadBlock.Read disk, long offset) throws BlockException {
        ByteBuffer data = block(0);
        disk.read(offset, data);
        return data.getInt(0);
    }

    /// Returns a member whose last block has a value, and no checksum.
    static Member unchecked(int value) throws BlockException {
        return unchecked(value, SIZE);
    }

    static Member unchecked(int value, int size) throws BlockException {
        Member member = new Member(size);
        member.device.write(0, block(1), WriteFlag.NONE);
        if (value == 0) {
            member.image.discard(LAST, BLOCK_BYTES);
        } else {
            member.damage(value);
        }
        member.device.invalidate(0);
        return member;
    }
}
