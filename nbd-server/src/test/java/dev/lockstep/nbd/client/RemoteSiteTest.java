package dev.lockstep.nbd.client;

import static java.util.Objects.requireNonNull;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.SiteCommand;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The client's request for an image's site, with foreign and faulty servers.
class RemoteSiteTest {
    @Test
    @NeedsPeers
    void foreign_servers_offer_no_site(@TempDir Path directory) throws IOException {
        Path image = Files.write(directory.resolve("disk"), new byte[4096]);
        try (PeerServer server = PeerServer.qemuNbd(directory, "-f", "raw", image.toString())) {
            assertNoSite(server);
        }
        try (PeerServer server = PeerServer.nbdkit(directory, "memory", "1M")) {
            assertNoSite(server);
        }
        try (PeerServer server = PeerServer.nbdServer(directory, image)) {
            assertNoSite(server);
        }
    }

    private static void assertNoSite(PeerServer server) throws BlockException {
        try (RemoteDevice device = RemoteDevice.open(server.options())) {
            assertNull(device.site());
            device.read(0, ByteBuffer.allocate(512));
        }
    }

    /// Returns a server that grants the site, sends these replies, and then falls silent.
    private static FakeServer replying(byte[]... replies) throws IOException {
        return new FakeServer(wire -> {
            wire.greet();
            int go = wire.option();
            wire.answer(go, new OptionReply.InfoExport(4096, NbdProtocol.FLAG_HAS_FLAGS));
            wire.answer(go, new OptionReply.Unknown(SiteCommand.GRANTED));
            wire.answer(go, new OptionReply.Ack());
            for (byte[] reply : replies) {
                wire.simple(wire.request().cookie(), 0);
                wire.out.write(reply);
                wire.out.flush();
            }
        });
    }

    @Test
    void oversized_texts_and_files_are_rejected() throws IOException {
        byte[] ones = new byte[SiteCommand.INSPECT.fixedLength()];
        Arrays.fill(ones, (byte) -1);
        try (FakeServer server = replying(ones, Arrays.copyOf(ones, 8));
                RemoteDevice device = RemoteDevice.open(server.options().withHeaders(HeaderStyle.SIMPLE))) {
            ImageSite site = requireNonNull(device.site());
            String text = assertThrows(BlockException.class, () -> site.inspect(false))
                    .getMessage();
            assertTrue(text.contains("a text of 65535 bytes"), text);
            String size = assertThrows(BlockException.class, site::readState).getMessage();
            assertTrue(size.contains("a file of 4294967295 bytes"), size);
        }
    }

    @Test
    void the_lease_ends_before_a_silent_server_can_admit_another_writer() throws IOException {
        byte[] claimed = {};
        byte[] opened = {0, 0, 0, 1, 0, 0, 1, 0};
        byte[] heartbeat = {0};
        try (FakeServer server = replying(claimed, opened, heartbeat);
                RemoteDevice device = RemoteDevice.open(server.options().withHeaders(HeaderStyle.SIMPLE))) {
            ImageSite site = requireNonNull(device.site());
            var lease = (ImageSite.Lease) site.openState(256);
            await().pollInterval(Duration.ofMillis(5)).until(lease::isHeld);
            assertFalse(await().pollDelay(site.writerTimeout()).until(lease::isHeld, _ -> true));
            assertNull(device.disconnection());
        }
    }

    @Test
    void a_request_has_the_deadline_of_the_device() throws IOException {
        try (FakeServer server = replying(new byte[] {0, 0, 0, 1, 0, 0, 1, 0});
                RemoteDevice device = RemoteDevice.open(server.options()
                        .withHeaders(HeaderStyle.SIMPLE)
                        .withDeadlines(Duration.ofSeconds(30), Duration.ofSeconds(1)));
                BlockDevice file = requireNonNull(requireNonNull(device.site()).readState())) {
            assertEquals(
                    BlockException.Kind.TIMEOUT,
                    assertThrows(BlockException.class, () -> file.read(0, ByteBuffer.allocate(1)))
                            .kind());
        }
    }
}
