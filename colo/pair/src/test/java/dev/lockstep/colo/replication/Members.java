package dev.lockstep.colo.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.disk.IoGuard;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.resync.ResyncTask;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairIntentLog;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;

/// The data path of a volume with the members a, b and c, of which a is the primary. No peer is attached at first, the
/// disks are empty, and their write-intent bitmaps have no marks.
public final class Members implements AutoCloseable {
    static final int SIZE = 16 << 20;

    final Random random = new Random(Seeds.get());
    public final Recorder failures = new Recorder();
    public final Copy a;
    public final Copy b;
    public final Copy c;
    public final PairDevice device;

    /// How often a read error has failed the primary's disk.
    public final AtomicInteger reportedReads = new AtomicInteger();

    private final List<Copy> copies = new ArrayList<>();

    /// One member's disk and bitmap.
    public final class Copy {
        final FileDevice file;
        public final FaultDevice faults;
        final OutOfSyncTracker marks;

        /// The bytes that have reached the member from its primary.
        public final AtomicLong received = new AtomicLong();

        /// The bytes of checksums that the member has returned.
        public final AtomicLong checksums = new AtomicLong();

        /// Runs the I/O of the bitmap.
        volatile IoGuard guard = IoGuard.NONE;

        private final String name;

        private Copy(Path directory, String name) throws IOException {
            this.name = name;
            file = FileDevice.inMemory(name, SIZE);
            faults = new FaultDevice(new Gate(file));
            marks = new OutOfSyncTracker(
                    SIZE, PairIntentLog.open(directory.resolve(name), 0, (it, io) -> guard.run(it, io), SIZE));
            marks.rebase(Optional.of(new Nonce(1, 0)));
            marks.compact(true);
            marks.useMembers();
            copies.add(this);
        }

        /// Attaches the member in a new session.
        AttachedPeer attach() {
            AttachedPeer peer = Peers.attach(device, new Counting(marks.marking(new Gate(faults)), received));
            peer.member = name;
            peer.setChecksums(new Gate(new Counting(new BlockChecksums(new Gate(faults)), checksums)));
            LocalDisk disk =
                    new LocalDisk(new Gate(faults), new Gate(faults), marks, Optional.empty(), Optional::empty);
            peer.setScrub(new Gate(new Counting(ScrubDevice.ofSecondary(disk, () -> {}), checksums)));
            return peer;
        }

        /// Changes the disk behind the back of the replication.
        public void scribble(long offset, int length) throws BlockException {
            file.write(offset, data(length), WriteFlag.NONE);
        }

        public byte[] bytes() throws BlockException {
            return DiskModel.read(file, 0, SIZE);
        }
    }

    private static final class Counting extends FilterDevice {
        private final AtomicLong bytes;

        Counting(BlockDevice child, AtomicLong bytes) {
            super(child);
            this.bytes = bytes;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            bytes.addAndGet(target.remaining());
            super.read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            bytes.addAndGet(source.remaining());
            super.write(offset, source, flags);
        }
    }

    public Members(Path directory) throws IOException {
        a = new Copy(directory, "a");
        b = new Copy(directory, "b");
        c = new Copy(directory, "c");
        Gate watched = new Gate(new FilterDevice(new Gate(a.faults)) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                try {
                    super.read(offset, target);
                } catch (BlockException e) {
                    reportedReads.incrementAndGet();
                    throw e;
                }
            }
        });
        device = new PairDevice(
                new LocalDisk(watched, new Gate(a.faults), a.marks, Optional.empty(), Optional::empty), failures);
    }

    /// Attaches b and c as required members that are in sync, and returns them.
    public List<AttachedPeer> attachAll() {
        List<AttachedPeer> peers = List.of(b.attach(), c.attach());
        peers.forEach(peer -> device.setInSync(peer, true));
        Peers.require(device, peers.toArray(AttachedPeer[]::new));
        return peers;
    }

    ByteBuffer data(int length) {
        return ByteBuffer.wrap(BlockDeviceContract.randomBytes(random, length));
    }

    /// Writes random data as the guest.
    public void write(long offset, int length) throws BlockException {
        device.write(offset, data(length), WriteFlag.NONE);
    }

    /// Returns the resync of a member that reports its marks.
    ResyncTask resync(AttachedPeer peer, Copy member) {
        return new ResyncTask(device, peer, member.marks.diverged().map(it -> it.regions()));
    }

    @Override
    public void close() throws IOException {
        for (Copy copy : copies) {
            copy.marks.close();
            copy.file.close();
        }
    }
}
