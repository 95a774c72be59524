package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Option;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.conformance.Covers;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests exports that are resized, either by a client's request or by a change of the underlying file.
class ResizeTest {
    private static final long SIZE = 1 << 20;

    @TempDir
    private Path directory;

    private FileDevice file = FileDevice.inMemory("none", SIZE);
    private NbdServer server = NbdServer.start(Exports.of());
    private Address address = new Address.Tcp("127.0.0.1", 0);

    ResizeTest() throws IOException {}

    @BeforeEach
    void listen() throws IOException {
        server.close();
        file.close();
        file = FileDevice.create(FileOptions.of(directory.resolve("disk")), SIZE);
        Gate edge = new Gate(file);
        Export disk = new Export("disk", new Gate(RawDevice.whole(edge)));
        server = NbdServer.start(Exports.of(
                disk.withResizing(),
                new Export("frozen", Gate.readOnly(file)).withResizing(),
                new Export("fixed", new Gate(file)),
                new Export("memory", new Gate(new MemoryDevice("m", SIZE))).withResizing()));
        address = server.listen(address);
    }

    @AfterEach
    void close() throws IOException {
        server.close();
        file.close();
    }

    @Test
    @Covers("resize.larger")
    void a_client_grows_the_export_and_uses_the_new_space() throws IOException {
        try (RawClient client = RawClient.simple(address, "disk")) {
            assertEquals(NbdProtocol.ENOSPC, write(client, SIZE));
            assertEquals(0, resize(client, 2 * SIZE));
            assertEquals(0, write(client, SIZE));
            assertEquals(NbdProtocol.ENOSPC, write(client, 2 * SIZE));
        }
        assertEquals(2 * SIZE, Files.size(directory.resolve("disk")));
        assertEquals(2 * SIZE, advertisedSize("disk"));
    }

    @Test
    @Covers("resize.smaller")
    void a_client_shrinks_the_export_and_gets_enospc_beyond_the_new_end() throws IOException {
        try (RawClient client = RawClient.simple(address, "disk")) {
            assertEquals(0, resize(client, SIZE / 2));
            assertEquals(NbdProtocol.ENOSPC, write(client, SIZE / 2));
            assertNothingBeyond(client);
            assertEquals(0, write(client, SIZE / 2 - 512));
            client.request(NbdProtocol.CMD_READ, 9, SIZE, 512);
            assertEquals(NbdProtocol.EINVAL, client.simpleReply().error(), "it never was there");
        }
        assertEquals(SIZE / 2, Files.size(directory.resolve("disk")));
        assertEquals(SIZE / 2, advertisedSize("disk"));
    }

    @Test
    void another_connection_keeps_its_negotiated_size() throws IOException {
        try (RawClient client = RawClient.simple(address, "disk");
                RawClient other = RawClient.simple(address, "disk")) {
            assertEquals(0, resize(client, 2 * SIZE));
            assertEquals(NbdProtocol.ENOSPC, write(other, SIZE));
            assertEquals(0, resize(client, SIZE / 2));
            assertEquals(NbdProtocol.ENOSPC, write(other, SIZE / 2));
            assertNothingBeyond(other);
        }
    }

    /// Asserts that requests to the truncated range fail with ENOSPC.
    private static void assertNothingBeyond(RawClient client) throws IOException {
        for (int type : List.of(
                NbdProtocol.CMD_READ, NbdProtocol.CMD_TRIM, NbdProtocol.CMD_CACHE, NbdProtocol.CMD_WRITE_ZEROES)) {
            for (long length : List.of(512L, SIZE / 2)) {
                client.request(type, 9, SIZE / 2, length);
                assertEquals(NbdProtocol.ENOSPC, client.simpleReply().error(), "command " + type);
            }
        }
    }

    @Test
    @Covers("resize.offered")
    void resizing_is_advertised_and_allowed_only_if_the_export_enables_it() throws IOException {
        for (String name : List.of("fixed", "frozen")) {
            assertEquals(0, flags(name) & NbdProtocol.FLAG_SEND_RESIZE, name);
            try (RawClient client = RawClient.simple(address, name)) {
                assertEquals(NbdProtocol.EINVAL, resize(client, 2 * SIZE));
            }
        }
        assertEquals(NbdProtocol.FLAG_SEND_RESIZE, flags("disk") & NbdProtocol.FLAG_SEND_RESIZE);
    }

    @Test
    @Covers("resize.errors")
    void an_invalid_size_is_rejected_and_the_size_is_unchanged() throws IOException {
        try (RawClient client = RawClient.simple(address, "disk")) {
            assertEquals(NbdProtocol.EINVAL, resize(client, SIZE + 1));
            assertEquals(NbdProtocol.EINVAL, resize(client, -512));
            assertEquals(NbdProtocol.ENOSPC, resize(client, Long.MAX_VALUE & -512));
            assertEquals(0, write(client, SIZE - 512));
        }
        try (RawClient client = RawClient.simple(address, "memory")) {
            assertEquals(NbdProtocol.EPERM, resize(client, 2 * SIZE));
        }
        assertEquals(SIZE, advertisedSize("disk"));
    }

    @Test
    void growth_of_the_file_is_seen_by_info_and_by_new_connections() throws IOException {
        try (RawClient old = RawClient.simple(address, "disk")) {
            try (RandomAccessFile grown =
                    new RandomAccessFile(directory.resolve("disk").toFile(), "rw")) {
                grown.setLength(3 * SIZE);
            }
            assertEquals(3 * SIZE, advertisedSize("disk"));
            try (RawClient client = RawClient.simple(address, "disk")) {
                assertEquals(0, write(client, 3 * SIZE - 512));
            }
            assertEquals(NbdProtocol.ENOSPC, write(old, SIZE));
        }
    }

    private static int resize(RawClient client, long bytes) throws IOException {
        return client.request(NbdProtocol.CMD_RESIZE, 7, bytes, 0).simpleReply().error();
    }

    private static int write(RawClient client, long offset) throws IOException {
        client.request(NbdProtocol.CMD_WRITE, 8, offset, 512);
        return client.send(ByteBuffer.allocate(512)).simpleReply().error();
    }

    private long advertisedSize(String name) throws IOException {
        return info(name).size();
    }

    private int flags(String name) throws IOException {
        return info(name).transmissionFlags();
    }

    private OptionReply.InfoExport info(String name) throws IOException {
        try (RawClient client = RawClient.connect(address).flags(3)) {
            return assertInstanceOf(
                    OptionReply.InfoExport.class,
                    client.ask(new Option.ExportInfo(name, List.of())).getFirst());
        }
    }
}
