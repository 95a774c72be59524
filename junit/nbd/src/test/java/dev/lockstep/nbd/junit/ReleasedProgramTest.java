package dev.lockstep.nbd.junit;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.server.InjectedFault;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerFault;
import dev.lockstep.nbd.server.ServerOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// A program as its author wrote it against release 0.1.0. It is never adapted to the library:
/// where it no longer compiles or passes, the library has broken a promise.
class ReleasedProgramTest {
    private static final int SIZE = 1 << 20;

    @RegisterExtension
    static final NbdServerExtension NBD = NbdServerExtension.random(SIZE, 7)
            .with("empty", () -> new MemoryDevice(SIZE))
            .without(Degradation.NO_ZEROES);

    @TempDir
    Path directory;

    /// A custom disk: every byte is the number of its MiB.
    private record Counting(long size) implements BlockDevice {
        @Override
        public String description() {
            return "counting";
        }

        @Override
        public Capabilities capabilities() {
            return Capabilities.FULL.asReadOnly();
        }

        @Override
        public void read(long offset, ByteBuffer target) {
            for (long at = offset; target.hasRemaining(); at++) {
                target.put((byte) (at >> 20));
            }
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            throw new BlockException(BlockException.Kind.READ_ONLY, "it only counts");
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            throw new BlockException(BlockException.Kind.READ_ONLY, "it only counts");
        }

        @Override
        public void discard(long offset, long length) {}

        @Override
        public void flush() {}

        @Override
        public List<Extent> extents(long offset, long length) {
            return List.of(Extent.of(offset, length, Extent.Kind.DATA));
        }

        @Override
        public void close() {}
    }

    @Test
    void a_disk_of_ones_own_is_served() throws Exception {
        Export disk = new Export("disk", new Counting(3 << 20));
        try (NbdServer server = NbdServer.serve(disk);
                RemoteDevice client = RemoteDevice.open(RemoteOptions.of(server.uri(disk)))) {
            ByteBuffer last = ByteBuffer.allocate(1);
            client.read((3 << 20) - 1, last);
            assertEquals(2, last.get(0));
        }
    }

    @Test
    void a_file_is_served_on_two_addresses_with_a_fault() throws IOException {
        Path file = Files.write(directory.resolve("disk.raw"), new byte[SIZE]);
        ServerOptions options = ServerOptions.DEFAULT.without(Set.of(Degradation.NO_STRUCTURED));
        try (FileDevice raw = FileDevice.open(FileOptions.of(file).with(CacheMode.WRITEBACK));
                NbdServer server = NbdServer.start(Exports.of(new Export("", "words", Gate.readOnly(raw))), options)) {
            server.listen(Address.loopback());
            server.listen(new Address.Unix(directory.resolve("nbd.sock")));
            InjectedFault fault = server.inject(ServerFault.parse("read@4k+4k,nth=2,error=EIO"));
            assertEquals(2, server.addresses().size());
            assertEquals(0, fault.hits());
        }
    }

    @Test
    void a_client_writes_what_the_test_finds_in_the_disk(TestServer server) throws Exception {
        byte[] random = server.bytes(0, SIZE);
        RemoteOptions options = RemoteOptions.of(server.uri("empty"))
                .withConnections(2)
                .withOpenTimeout(Duration.ofSeconds(5))
                .withReconnectDelay(Duration.ofSeconds(5));
        try (RemoteDevice client = RemoteDevice.open(options)) {
            client.write(0, ByteBuffer.wrap(random), Set.of(WriteFlag.FUA));
            client.flush();
        }
        assertArrayEquals(random, server.bytes("empty", 0, SIZE));
    }

    @Test
    void a_read_fails_once(TestServer server) throws Exception {
        InjectedFault fault = server.inject("read,nth=1,error=EIO");
        try (RemoteDevice client = RemoteDevice.open(RemoteOptions.of(server.uri()))) {
            assertThrows(BlockException.class, () -> client.read(0, ByteBuffer.allocate(512)));
            client.read(0, ByteBuffer.allocate(512));
        }
        assertEquals(1, fault.hits());
    }
}
