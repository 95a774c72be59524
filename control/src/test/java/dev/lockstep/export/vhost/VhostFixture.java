package dev.lockstep.export.vhost;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Export;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.ResourceLock;

/// Base of tests with a server on a disk in memory, and a front end that has not connected yet.
@SuppressWarnings("NullAway.Init")
@ResourceLock(TestFrontEnd.SHARED_MEMORY)
abstract class VhostFixture {
    static final int DISK_BYTES = 8 << 20;

    /// A blocking read or write at this offset waits for [Disk#release].
    static final long HELD_OFFSET = DISK_BYTES - 4096;

    @TempDir
    Path directory;

    final Disk disk = new Disk();
    final Export export = new Export("disk", disk);
    volatile TestLease lease = new TestLease(1, false);

    Path socket;
    VhostUserServer server;
    TestFrontEnd guest;

    /// A disk that can refuse non-blocking requests, and records its blocking writes.
    static final class Disk extends FilterDevice {
        final List<Long> writes = new CopyOnWriteArrayList<>();
        final List<Set<WriteFlag>> flags = new CopyOnWriteArrayList<>();
        final Semaphore release = new Semaphore(0);
        volatile boolean inline = true;
        volatile boolean holding;
        volatile boolean plainFile = true;

        /// Runs at the start of each non-blocking write.
        volatile Runnable beforeWriteNow = () -> {};

        /// Runs at the start of each non-blocking read.
        volatile Runnable beforeReadNow = () -> {};

        Disk() {
            super(new MemoryDevice(DISK_BYTES));
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            beforeReadNow.run();
            if (inline) {
                child.read(offset, target);
            }
            return !target.hasRemaining();
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            beforeWriteNow.run();
            if (inline) {
                child.write(offset, source, WriteFlag.NONE);
            }
            return !source.hasRemaining();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            if (holding && offset == HELD_OFFSET) {
                release.acquireUninterruptibly();
            }
            child.read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> given) throws BlockException {
            flags.add(given);
            writes.add(offset);
            if (holding && offset == HELD_OFFSET) {
                release.acquireUninterruptibly();
            }
            child.write(offset, source, given);
        }

        /// Makes all requests block, and those at [#HELD_OFFSET] wait.
        void hold() {
            inline = false;
            holding = true;
        }
    }

    /// A period in the life of the disk.
    final class TestLease implements DiskSession.Lease {
        private final byte number;
        private final boolean lostUnflushed;

        /// @param lostUnflushed whether the unflushed writes of earlier leases are gone
        TestLease(int number, boolean lostUnflushed) {
            this.number = (byte) number;
            this.lostUnflushed = lostUnflushed;
        }

        @Override
        public Gate gate() {
            return export.root();
        }

        @Override
        public byte[] history() {
            return new byte[] {number};
        }

        @Override
        public boolean lacksWrites(byte[] history, boolean unflushed) {
            return history[0] != number && unflushed && lostUnflushed;
        }

        @Override
        public boolean isPlainFile() {
            return disk.plainFile;
        }
    }

    @BeforeEach
    void start() throws IOException {
        socket = directory.resolve("vhost.sock");
        guest = new TestFrontEnd();
        listen();
    }

    void restartServer() throws IOException, InterruptedException {
        server.close();
        listen();
    }

    private void listen() throws IOException {
        DiskSession session = new DiskSession() {
            @Override
            public Export export() {
                return export;
            }

            @Override
            public Lease leaseNow() {
                return lease;
            }

            @Override
            public Lease awaitLease() {
                return lease;
            }
        };
        server = VhostUserServer.listen(socket, (_, _) -> session, new DeviceOptions("serial", 512, 2));
    }

    /// Also checks that the server has released all shared memory.
    @AfterEach
    void stop() throws IOException, InterruptedException {
        disk.release.release(100);
        server.close();
        guest.close();
        awaitTrue(() -> Files.readAllLines(Path.of("/proc/self/maps")).stream()
                .noneMatch(line -> line.contains("lockstep-vhost-user")));
    }

    static void awaitTrue(Callable<Boolean> condition) {
        await().atMost(Duration.ofMinutes(1))
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(2))
                .until(condition);
    }
}
