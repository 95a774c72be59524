package dev.lockstep.nbd.server;

import static java.util.Objects.requireNonNull;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateLayout;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Option;
import dev.lockstep.nbd.SiteCommand;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.lang.reflect.Proxy;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// The extension that keeps a quorum's state beside an exported image, between the real client and server.
@SuppressWarnings("NullAway.Init")
class ImageSiteTest {
    private static final int BYTES = 600 << 10;
    private static final byte[] MAGIC = "LSQUORUM".getBytes(StandardCharsets.US_ASCII);

    @TempDir
    Path directory;

    private final HeldDevice disk = new HeldDevice(2 << 20);
    private final Export export = new Export("disk", disk);
    private final Export readOnly = new Export("read-only", Gate.readOnly(disk));
    private final Export plain = new Export("plain", disk);
    private final List<RemoteDevice> clients = new ArrayList<>();
    private Path image;
    private Path state;
    private volatile ImageSite local;
    private NbdServer server;

    @BeforeEach
    void start() throws IOException {
        image = Files.createFile(directory.resolve("disk.raw"));
        state = LocalSite.beside(image);
        local = LocalSite.served(image, it -> it);
        serve(ServerOptions.DEFAULT);
    }

    private void serve(ServerOptions options) throws IOException {
        server = NbdServer.start(
                Exports.withSites(it -> it.equals(plain) ? null : local, export, readOnly, plain), options);
        server.listen(Address.loopback());
    }

    @AfterEach
    void stop() {
        disk.released.countDown();
        clients.forEach(RemoteDevice::close);
        server.closeNow();
        assertEquals(0, server.heldBytes().get());
    }

    private RemoteOptions options(Export chosen) {
        return RemoteOptions.of(server.uri(chosen));
    }

    private RemoteDevice connect(RemoteOptions options) throws BlockException {
        clients.add(RemoteDevice.open(options));
        return clients.getLast();
    }

    private static ImageSite site(RemoteDevice client) {
        return requireNonNull(client.site());
    }

    private static BlockDevice create(RemoteDevice client) throws IOException {
        BlockDevice file = site(client).openState(BYTES);
        file.write(0, ByteBuffer.wrap(MAGIC), WriteFlag.DURABLE);
        return file;
    }

    private static void assertWorks(RemoteDevice client) throws BlockException {
        client.write(0, ByteBuffer.allocate(512), WriteFlag.DURABLE);
        assertNull(client.disconnection());
    }

    @ParameterizedTest
    @EnumSource
    void the_state_makes_a_round_trip(HeaderStyle style) throws IOException {
        assertRoundTrip(connect(options(export).withHeaders(style)));
    }

    private void assertRoundTrip(RemoteDevice client) throws IOException {
        ImageSite site = site(client);
        assertEquals(local.inspect(false), site.inspect(true));
        assertNull(site.readState());
        assertFalse(Files.exists(state));
        byte[] bytes = new byte[BYTES];
        new Random(1).nextBytes(bytes);
        System.arraycopy(MAGIC, 0, bytes, 0, MAGIC.length);
        try (BlockDevice file = site.openState(BYTES)) {
            Gate gate = new Gate(file);
            gate.write(0, ByteBuffer.wrap(bytes, 0, 13), WriteFlag.DURABLE);
            gate.write(13, ByteBuffer.wrap(bytes, 13, BYTES - 13), WriteFlag.NONE);
            gate.flush();
            try (BlockDevice reader = requireNonNull(site.readState())) {
                ByteBuffer read = ByteBuffer.allocate((int) reader.size());
                new Gate(reader).read(0, read);
                assertArrayEquals(bytes, read.array());
                assertThrows(BlockException.class, () -> reader.write(0, ByteBuffer.allocate(1), WriteFlag.NONE));
            }
        }
        assertArrayEquals(bytes, Files.readAllBytes(state));
        site.deleteState();
        assertFalse(Files.exists(state));
        assertEquals(List.of(), server.complaints());
    }

    @Test
    void tls_applies() throws IOException {
        server.close();
        byte[] key = new byte[32];
        serve(ServerOptions.DEFAULT.withTls(ServerTls.required(TlsCredentials.pskKey(key, Endpoint.SERVER))));
        assertThrows(BlockException.class, () -> connect(options(export)));
        assertRoundTrip(
                connect(options(export).withTls(ClientTls.required(TlsCredentials.pskKey(key, Endpoint.CLIENT)))));
    }

    @Test
    void the_commands_are_unknown_unless_negotiated() throws IOException {
        assertNull(connect(options(plain)).site());
        try (RawClient unasked = RawClient.simple(server.addresses().getFirst(), "disk");
                RawClient ungranted = negotiated("plain")) {
            for (SiteCommand command : SiteCommand.values()) {
                assertEquals(NbdProtocol.EINVAL, error(unasked, command, 0, command.fixedLength()));
                assertEquals(NbdProtocol.EINVAL, error(ungranted, command, 0, command.fixedLength()));
            }
        }
        assertFalse(Files.exists(state));
    }

    private RawClient negotiated(String name) throws IOException {
        RawClient client = RawClient.connect(server.addresses().getFirst()).flags(3);
        client.ask(new Option.Go(name, List.of(SiteCommand.INFO_ITEM)));
        return client;
    }

    private static int error(RawClient client, SiteCommand command, long offset, long length) throws IOException {
        return client.request(command.code(), 1, offset, length).simpleReply().error();
    }

    @Test
    void invalid_requests_are_rejected() throws IOException {
        try (RawClient client = negotiated("disk")) {
            assertEquals(NbdProtocol.EPERM, error(client, SiteCommand.OPEN_WRITE, 4096, 8), "without a claim");
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.OPEN_WRITE, -1, 8));
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.INSPECT, 0, 1));
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.READ, 0, 1 << 30));
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.READ, 1L << 32, 512));
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.WRITE, 0, 0));
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.READ_CHECKSUMS, 0, 0));
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.READ_CHECKSUMS, 0, 1 << 30));
            assertEquals(NbdProtocol.EINVAL, error(client, SiteCommand.READ_CHECKSUMS, 1L << 32, 512), "not open");
            for (SiteCommand command : List.of(SiteCommand.WRITE_CHECKSUMS, SiteCommand.ZERO_CHECKSUMS)) {
                for (int length : List.of(0, 7, 8, SiteCommand.PAYLOAD_BYTES_MAX + 1)) {
                    client.request(command.code(), 1, 1L << 32, length).send(ByteBuffer.allocate(length));
                    assertEquals(NbdProtocol.EINVAL, client.simpleReply().error());
                }
            }
        }
        assertFalse(Files.exists(state));
    }

    @Test
    void a_read_only_export_has_read_only_state() throws IOException {
        ImageSite site = site(connect(options(readOnly)));
        assertEquals(
                Kind.READ_ONLY,
                assertThrows(BlockException.class, () -> site.openState(BYTES)).kind());
        assertFalse(Files.exists(state));
        RemoteDevice writer = connect(options(export));
        create(writer).close();
        assertThrows(BlockException.class, site::deleteState);
        assertEquals(BYTES, requireNonNull(site.readState()).size());
        assertWorks(writer);
    }

    @Test
    void sizes_and_open_files_are_bounded() throws IOException {
        RemoteDevice client = connect(options(export));
        ImageSite site = site(client);
        assertThrows(BlockException.class, () -> site.openState(StateLayout.FILE_BYTES_MAX + 1));
        assertFalse(Files.exists(state));
        BlockDevice file = create(client);
        assertThrows(BlockException.class, () -> file.write(BYTES - 1, ByteBuffer.allocate(2), WriteFlag.NONE));
        assertEquals(BYTES, Files.size(state));
        for (int open = 1; open < 8; open++) {
            assertNotNull(site.readState());
        }
        assertThrows(BlockException.class, site::readState);
        assertWorks(client);
    }

    private static byte[] read(BlockDevice device, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        device.read(offset, bytes);
        return bytes.array();
    }

    @ParameterizedTest
    @EnumSource
    void the_checksums_make_a_round_trip(HeaderStyle style) throws IOException {
        RemoteDevice client = connect(options(export).withHeaders(style));
        BlockDevice file = create(client);
        BlockDevice checksums = site(client).checksumsOf(file);
        assertArrayEquals(new byte[BYTES], read(checksums, 512, BYTES));
        byte[] bytes = new byte[BYTES];
        new Random(1).nextBytes(bytes);
        checksums.write(512, ByteBuffer.wrap(bytes), WriteFlag.NONE);
        checksums.zero(1024, 8192, WriteFlag.UNMAP);
        checksums.zero(1 << 20, 1L << 40, WriteFlag.UNMAP);
        checksums.flush();
        Arrays.fill(bytes, 512, 512 + 8192, (byte) 0);
        assertArrayEquals(Arrays.copyOf(bytes, BYTES + 512), read(checksums, 512, BYTES + 512));
        assertEquals(StateLayout.FILE_BYTES_MAX + 512 + BYTES, Files.size(state));
        assertArrayEquals(MAGIC, read(file, 0, MAGIC.length));
        file.close();
        assertThrows(BlockException.class, () -> read(checksums, 0, 512));
    }

    @ParameterizedTest
    @ValueSource(longs = {2 << 20, 8L << 40})
    void the_checksums_end_with_the_page_for_the_end_of_the_export(long diskBytes) throws IOException {
        server.close();
        Export sized = new Export("sized", new NullDevice(diskBytes, Duration.ZERO, false));
        server = NbdServer.start(Exports.withSites(_ -> local, sized));
        server.listen(Address.loopback());
        RemoteDevice client = connect(options(sized));
        BlockDevice checksums = site(client).checksumsOf(create(client));
        long last = StateLayout.checksumBytes(diskBytes) - 512;
        byte[] sector = Arrays.copyOf(MAGIC, 512);
        checksums.write(last, ByteBuffer.wrap(sector), WriteFlag.NONE);
        assertThrows(BlockException.class, () -> checksums.write(last, ByteBuffer.allocate(513), WriteFlag.NONE));
        assertEquals(StateLayout.FILE_BYTES_MAX + last + 512, Files.size(state));
        assertArrayEquals(sector, read(checksums, last, 512));
        checksums.zero(last, 512, WriteFlag.UNMAP);
        assertArrayEquals(new byte[512], read(checksums, last, 512));
    }

    @Test
    void only_the_writer_changes_the_checksums() throws IOException {
        RemoteDevice writer = connect(options(export));
        BlockDevice written = site(writer).checksumsOf(create(writer));
        written.write(0, ByteBuffer.wrap(Arrays.copyOf(MAGIC, 512)), WriteFlag.NONE);
        for (Export chosen : List.of(export, readOnly)) {
            ImageSite site = site(connect(options(chosen)));
            BlockDevice reader = site.checksumsOf(requireNonNull(site.readState()));
            assertThrows(BlockException.class, () -> reader.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
            assertThrows(BlockException.class, () -> reader.write(4096, ByteBuffer.allocate(512), WriteFlag.NONE));
            assertThrows(BlockException.class, () -> reader.zero(0, 512, WriteFlag.UNMAP));
            assertArrayEquals(MAGIC, read(reader, 0, MAGIC.length));
        }
        assertThrows(BlockException.class, () -> written.zero(0, -1, WriteFlag.UNMAP));
        assertThrows(BlockException.class, () -> written.zero(512, Long.MAX_VALUE, WriteFlag.UNMAP));
        assertEquals(StateLayout.FILE_BYTES_MAX + 512, Files.size(state));
        assertWorks(writer);
    }

    @Test
    void the_heartbeats_renew_the_lease() throws IOException {
        var lease = (ImageSite.Lease) create(connect(options(export)));
        await().until(lease::isHeld);
        await().pollDelay(local.writerTimeout()).until(lease::isHeld);
    }

    @Test
    void a_link_and_a_foreign_file_stay_untouched() throws IOException {
        RemoteDevice client = connect(options(export));
        Path other = Files.write(directory.resolve("other"), MAGIC);
        Files.createSymbolicLink(state, other);
        assertRejected(site(client));
        assertArrayEquals(MAGIC, Files.readAllBytes(other));
        Files.delete(state);
        Files.writeString(state, "notes");
        assertRejected(site(client));
        assertEquals("notes", Files.readString(state));
        assertWorks(client);
    }

    private void assertRejected(ImageSite site) {
        assertThrows(BlockException.class, site::readState);
        assertThrows(BlockException.class, site::deleteState);
        String message =
                assertThrows(BlockException.class, () -> site.openState(BYTES)).getMessage();
        assertTrue(message.contains("(disk.raw.quorum is not a quorum's state file"), message);
    }

    @Test
    void the_state_gets_the_mode_and_the_owner_of_the_image() throws IOException {
        boolean isRoot = Files.getAttribute(image, "unix:uid").equals(0);
        Files.setAttribute(image, "unix:mode", 0660);
        if (isRoot) {
            Files.setAttribute(image, "unix:uid", 4711);
        }
        create(connect(options(export))).close();
        assertEquals(Files.getAttribute(image, "unix:mode"), Files.getAttribute(state, "unix:mode"));
        assertEquals(Files.getAttribute(image, "unix:uid"), Files.getAttribute(state, "unix:uid"));
    }

    /// Gives the served site another time-out for its writer.
    private void setWriterTimeout(Duration timeout) {
        ImageSite real = local;
        local = (ImageSite) Proxy.newProxyInstance(
                getClass().getClassLoader(),
                new Class<?>[] {ImageSite.class},
                (_, method, arguments) -> switch (method.getName()) {
                    case "writerTimeout" -> timeout;
                    case "equals" -> arguments[0] != null;
                    default -> method.invoke(real, arguments);
                });
    }

    @Test
    void a_writer_that_is_alive_is_not_displaced() throws IOException {
        setWriterTimeout(Duration.ofMinutes(1));
        BlockDevice first = create(connect(options(export)));
        RemoteDevice second = connect(options(export));

        assertTrue(FileErrors.isLockConflict(assertThrows(BlockException.class, () -> create(second))));
        first.flush();
        first.close();
        create(second).flush();
    }

    @Test
    void a_writer_displaces_its_own_earlier_connection_although_that_seems_alive() throws IOException {
        setWriterTimeout(Duration.ofMinutes(1));
        BlockDevice first = site(connect(options(export))).openState(BYTES, 7);

        site(connect(options(export))).openState(BYTES, 7).flush();
        assertThrows(BlockException.class, first::flush);
    }

    @Test
    void a_new_writer_waits_until_all_connections_of_the_earlier_one_have_ended() throws Exception {
        setWriterTimeout(Duration.ZERO);
        RemoteDevice earlier = connect(options(export).withConnections(3));
        RemoteDevice reader = connect(options(export));
        BlockDevice old = create(earlier);
        List<Pending> writes = new ArrayList<>();
        for (int i = 0; i < 3; i++) {
            writes.add(earlier.startWrite(HeldDevice.HELD_FROM, ByteBuffer.allocate(512), WriteFlag.NONE));
        }
        await().until(() -> disk.held.get() == 3);
        RemoteDevice newer = connect(options(export));
        assertThrows(BlockException.class, site(newer)::deleteState);

        FutureTask<BlockDevice> opening = new FutureTask<>(() -> create(newer));
        Thread.startVirtualThread(opening);

        writes.forEach(write -> assertThrows(BlockException.class, write::await));
        assertNotNull(earlier.disconnection());
        await().during(Duration.ofMillis(100)).until(() -> !opening.isDone());
        disk.released.countDown();
        opening.get().flush();
        assertThrows(BlockException.class, old::flush);
        old.close();
        assertWorks(reader);
    }

    @Test
    void a_writer_that_opens_the_state_again_does_not_fence_itself() throws IOException {
        RemoteDevice client = connect(options(export).withConnections(2));
        BlockDevice first = create(client);
        BlockDevice second = create(client);
        assertThrows(BlockException.class, first::flush);
        first.close();
        second.flush();
        assertWorks(client);
        assertEquals(2, server.connections().size());
    }

    @Test
    void a_site_does_not_cross_a_reconnect() throws Exception {
        RemoteDevice client = connect(options(export).withReconnectDelay(Duration.ofMinutes(1)));
        ImageSite site = site(client);
        BlockDevice file = create(client);

        server.closeConnections(export);

        local.openState(BYTES).close();
        assertThrows(BlockException.class, file::flush);
        assertEquals(1, client.reconnections(), "the request has waited for the new connection");
        assertThrows(BlockException.class, () -> site.inspect(false));
        file.close();
        create(client).flush();
        assertWorks(client);
    }

    @Test
    void an_idle_device_shows_that_its_server_has_gone() throws IOException {
        for (RemoteOptions options : List.of(
                options(export),
                options(export).withWaitersRead(),
                options(export).withReconnectDelay(Duration.ofMinutes(1)))) {
            assertWorks(connect(options));
        }
        server.closeNow();
        await().until(() -> clients.stream().allMatch(it -> it.disconnection() != null));
    }

    @Test
    void the_state_of_an_image_that_is_no_longer_exported_is_not_written() throws IOException {
        RemoteDevice client = connect(options(export));
        BlockDevice file = create(client);
        local = LocalSite.served(Files.createFile(directory.resolve("moved.raw")), it -> it);
        assertThrows(BlockException.class, () -> file.write(8, ByteBuffer.wrap(MAGIC), WriteFlag.NONE));
        assertEquals(local.inspect(false), site(client).inspect(false));
        create(client).flush();
        assertTrue(Files.exists(directory.resolve("moved.raw.quorum")));
    }

    @Test
    void an_image_that_is_not_a_regular_file_has_no_state() throws IOException {
        Path device = Files.createDirectory(directory.resolve("device"));
        local = LocalSite.served(device, it -> it);
        ImageSite site = site(connect(options(export)));
        assertFalse(site.inspect(true).has(ImageSite.Trait.STATE));
        assertNull(site.readState());
        assertThrows(BlockException.class, () -> site.openState(BYTES));
    }
}
