package dev.lockstep.nbd.client;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.OptionReplyCodec;
import dev.lockstep.nbd.conformance.Covers;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.nbd.tls.Authority;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Queue;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLEngine;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests the TLS client against third-party servers, which use GnuTLS.
@NeedsPeers
class TlsClientTest {
    private static final int SIZE = 8 << 20;

    @TempDir
    private static Path pki;

    private static Path certificates = Path.of("");
    private static Path keys = Path.of("");

    @TempDir
    private Path directory;

    @BeforeAll
    static void makeCredentials() throws Exception {
        Authority authority = Authority.in(pki.resolve("ca"));
        certificates = authority.server(pki.resolve("x509"));
        authority.issue(
                certificates,
                "client",
                "ecdsa",
                "country = DE",
                "organization = \"Some, Inc. \\\"x\\\"\"",
                "unit = \"a+b\"",
                "cn = \"client\"");
        keys = Files.createDirectory(pki.resolve("psk"));
        Files.writeString(keys.resolve("keys.psk"), "alice:0123456789abcdef0123456789abcdef\n");
    }

    private static ClientTls x509() {
        return ClientTls.required(TlsCredentials.x509(certificates, Endpoint.CLIENT, true));
    }

    private static ClientTls psk() {
        return ClientTls.required(TlsCredentials.psk(keys, Endpoint.CLIENT, "alice"));
    }

    private PeerServer nbdkit(String... tls) throws Exception {
        String[] all = new String[tls.length + 2];
        System.arraycopy(tls, 0, all, 0, tls.length);
        all[tls.length] = "memory";
        all[tls.length + 1] = "size=" + SIZE;
        return PeerServer.nbdkit(directory, all);
    }

    private PeerServer nbdkitWithCertificates() throws Exception {
        return nbdkit("--tls=require", "--tls-verify-peer", "--tls-certificates=" + certificates);
    }

    private PeerServer qemuNbd(String credentials, String... more) throws Exception {
        Path image = Files.createTempFile(directory, "disk", ".raw");
        Files.write(image, new byte[SIZE]);
        String[] all = new String[more.length + 5];
        System.arraycopy(more, 0, all, 0, more.length);
        all[more.length] = "--object";
        all[more.length + 1] = credentials + ",id=tls,endpoint=server";
        all[more.length + 2] = "--tls-creds";
        all[more.length + 3] = "tls";
        all[more.length + 4] = image.toString();
        return PeerServer.qemuNbdOverTcp(directory, all);
    }

    private static void assertWorks(PeerServer server, ClientTls tls) throws Exception {
        byte[] bytes = new byte[SIZE];
        new Random(5).nextBytes(bytes);
        ByteBuffer back = ByteBuffer.allocateDirect(SIZE);
        try (RemoteDevice device = RemoteDevice.open(server.options().withTls(tls))) {
            device.write(0, ByteBuffer.allocateDirect(SIZE).put(bytes).flip(), Set.of());
            for (int at = 0; at < SIZE; at += SIZE / 4) {
                device.read(at, back.slice(at, SIZE / 4));
            }
            device.flush();
        }
        byte[] read = new byte[SIZE];
        back.get(read);
        assertArrayEquals(bytes, read);
    }

    private static String failure(RemoteOptions options) {
        return String.valueOf(assertThrows(
                        BlockException.class, () -> RemoteDevice.open(options).close())
                .getMessage());
    }

    @Test
    @Covers("tls.client-upgrades")
    void certificates_work_with_nbdkit_and_with_qemu_nbd() throws Exception {
        try (PeerServer nbdkit = nbdkitWithCertificates();
                PeerServer qemu = qemuNbd("tls-creds-x509,verify-peer=yes,dir=" + certificates)) {
            assertWorks(nbdkit, x509());
            assertWorks(qemu, x509());
        }
    }

    @Test
    void pre_shared_keys_work_with_nbdkit_and_with_qemu_nbd() throws Exception {
        try (PeerServer nbdkit = nbdkit("--tls=require", "--tls-psk=" + keys.resolve("keys.psk"));
                PeerServer qemu = qemuNbd("tls-creds-psk,dir=" + keys)) {
            assertWorks(nbdkit, psk());
            assertWorks(qemu, psk());
        }
    }

    @Test
    @Covers("tls.version")
    void pre_shared_keys_work_in_tls_1_2_with_and_without_diffie_hellman() throws Exception {
        for (String exchange : new String[] {"PSK", "DHE-PSK"}) {
            String priority =
                    ",priority=NONE:+VERS-TLS1.2:+AES-256-GCM:+AES-128-GCM:+AEAD:+SIGN-ALL:+COMP-NULL:+GROUP-ALL:+"
                            + exchange;
            try (PeerServer qemu = qemuNbd("tls-creds-psk,dir=" + keys + priority)) {
                assertWorks(qemu, psk());
            }
        }
    }

    @ParameterizedTest
    @CsvSource({"1.3, AES-128-GCM", "1.3, CHACHA20-POLY1305", "1.2, CHACHA20-POLY1305"})
    void pre_shared_keys_work_with_each_cipher(String version, String cipher) throws Exception {
        String priority = ",priority=NORMAL:-VERS-ALL:+VERS-TLS%s:-CIPHER-ALL:+%s".formatted(version, cipher);
        try (PeerServer qemu = qemuNbd("tls-creds-psk,dir=" + keys + priority)) {
            assertWorks(qemu, psk());
        }
    }

    @Test
    void a_uri_can_hold_all_tls_settings() throws Exception {
        try (PeerServer server = nbdkitWithCertificates()) {
            String uri = server.uri().format().replace("nbd+", "nbds+")
                    + "&tls-certificates="
                    + certificates
                    + "&tls-hostname=localhost";
            RemoteOptions options = RemoteOptions.of(NbdUri.parse(uri));
            try (NbdConnection connection = NbdConnection.connect(options, Duration.ofMinutes(1), _ -> {})) {
                assertTrue(connection.isEncrypted());
                assertEquals(SIZE, connection.export().size());
            }
        }
    }

    @Test
    void the_identity_is_written_as_qemu_expects_it() throws Exception {
        String name = "C=DE,O=Some\\, Inc. \\\"x\\\",OU=a\\+b,CN=client";
        try (PeerServer server = qemuNbd(
                "tls-creds-x509,verify-peer=yes,dir=" + certificates,
                "--object",
                "authz-simple,id=authz,identity=" + name.replace(",", ",,"),
                "--tls-authz",
                "authz")) {
            assertWorks(server, x509());
        }
        assertEquals(name, Authority.subject(certificates.resolve("client-cert.pem")));
    }

    @Test
    @Covers("tls.client-failed")
    void a_name_that_is_not_in_the_certificate_is_rejected() throws Exception {
        try (PeerServer server = nbdkitWithCertificates()) {
            RemoteOptions options = server.options();
            String words = failure(options.withTls(x509().withHostname("elsewhere.example")));
            assertTrue(words.contains("elsewhere.example"), words);
            RemoteDevice.open(options.withTls(x509().withHostname("localhost"))).close();
        }
    }

    @Test
    @Covers("tls.client-refused")
    void a_server_without_tls_is_refused_unless_tls_is_optional() throws Exception {
        try (PeerServer server = nbdkit()) {
            assertTrue(failure(server.options().withTls(x509())).contains("does not offer TLS"));
            ClientTls optional = new ClientTls(x509().credentials(), false, null);
            try (NbdConnection connection =
                    NbdConnection.connect(server.options().withTls(optional), Duration.ofMinutes(1), _ -> {})) {
                assertFalse(connection.isEncrypted());
            }
        }
    }

    @Test
    void mismatched_credentials_are_reported_as_a_tls_error() throws Exception {
        Path bare = Files.createDirectory(directory.resolve("bare"));
        Files.copy(certificates.resolve("ca-cert.pem"), bare.resolve("ca-cert.pem"));
        TlsCredentials nameless = TlsCredentials.x509(bare, Endpoint.CLIENT, true);
        try (PeerServer server = nbdkitWithCertificates();
                PeerServer keyed = nbdkit("--tls=require", "--tls-psk=" + keys.resolve("keys.psk"))) {
            for (RemoteOptions wrong : List.of(
                    server.options().withTls(ClientTls.required(nameless)),
                    server.options().withTls(psk()),
                    keyed.options().withTls(x509()))) {
                String words = failure(wrong);
                assertTrue(
                        words.matches(".*(TLS handshake failed|(other|different) credentials|client certificate).*"),
                        words);
                assertFalse(words.contains("client certificate") && words.contains("other credentials"), words);
            }
        }
    }

    @Test
    void a_server_that_requires_tls_gets_a_distinct_error() throws Exception {
        try (PeerServer server = nbdkitWithCertificates()) {
            String words = failure(server.options());
            assertTrue(words.contains("requires TLS"), words);
        }
    }

    @Test
    @Covers("tls.client-first")
    void plaintext_after_the_starttls_reply_is_not_treated_as_encrypted() throws Exception {
        try (FakeServer server = new FakeServer(wire -> {
            wire.greet();
            int option = wire.option();
            assertEquals(NbdProtocol.OPT_STARTTLS, option);
            wire.answer(option, new OptionReply.Ack());
            wire.answer(NbdProtocol.OPT_GO, new OptionReply.Ack());
        })) {
            String words = failure(server.options().withTls(x509()));
            assertTrue(words.contains("unencrypted data") || words.contains("the TLS handshake failed"), words);
        }
    }

    @Test
    @Covers("tls.client-fixed")
    void a_server_without_fixed_newstyle_is_not_asked_for_tls() throws Exception {
        Queue<Integer> afterwards = new ConcurrentLinkedQueue<>();
        try (FakeServer server = new FakeServer(wire -> {
            wire.out.writeLong(NbdProtocol.INIT_MAGIC);
            wire.out.writeLong(NbdProtocol.OPTION_MAGIC);
            wire.out.writeShort(0);
            wire.out.flush();
            wire.in.readInt();
            afterwards.add(wire.in.read());
        })) {
            String words = failure(server.options().withTls(x509()));
            assertTrue(words.contains("does not offer TLS"), words);
            await().until(() -> !afterwards.isEmpty());
        }
        assertEquals(List.of(-1), List.copyOf(afterwards), "nothing but the end");
    }

    @Test
    @Covers("tls.shutdown")
    void a_disconnecting_client_shuts_down_tls_before_closing_the_connection() throws Exception {
        TlsCredentials own = TlsCredentials.x509(certificates, Endpoint.SERVER, true);
        try (ServerSocketChannel listener = ServerSocketChannel.open();
                ExecutorService thread = Executors.newVirtualThreadPerTaskExecutor()) {
            listener.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            Future<Boolean> ended = thread.submit(() -> refuseAll(listener, own));
            int port = ((InetSocketAddress) listener.getLocalAddress()).getPort();
            NbdUri uri = new NbdUri(new Address.Tcp("127.0.0.1", port), "x");
            RemoteServer.connect(RemoteOptions.of(uri).withTls(x509())).close();
            assertTrue(ended.get(1, TimeUnit.MINUTES), "close_notify came");
        }
    }

    /// Starts TLS with one client and rejects every option except ABORT. Returns whether the client shut down TLS
    /// before it disconnected.
    private static boolean refuseAll(ServerSocketChannel listener, TlsCredentials own) throws IOException {
        try (SocketChannel socket = listener.accept()) {
            socket.write(ByteBuffer.allocate(NbdProtocol.GREETING_BYTES)
                    .putLong(NbdProtocol.INIT_MAGIC)
                    .putLong(NbdProtocol.OPTION_MAGIC)
                    .putShort((short) NbdProtocol.FLAG_FIXED_NEWSTYLE)
                    .flip());
            boolean _ = readFully(socket, ByteBuffer.allocate(4));
            SSLEngine engine = own.newEngine(null);
            ByteChannel channel = socket;
            ByteBuffer header = ByteBuffer.allocate(NbdProtocol.OPTION_HEADER_BYTES);
            while (readFully(channel, header.clear())) {
                int option = header.getInt(8);
                boolean granted = option == NbdProtocol.OPT_STARTTLS || option == NbdProtocol.OPT_ABORT;
                channel.write(OptionReplyCodec.encode(
                        option,
                        granted ? new OptionReply.Ack() : new OptionReply.Refusal(NbdProtocol.REP_ERR_UNSUP, "")));
                if (option == NbdProtocol.OPT_STARTTLS) {
                    channel = TlsChannel.handshake(socket, engine);
                }
            }
            return engine.isInboundDone();
        }
    }

    /// @return false at the end of the stream
    private static boolean readFully(ByteChannel channel, ByteBuffer target) throws IOException {
        while (target.hasRemaining()) {
            if (channel.read(target) < 0) {
                return false;
            }
        }
        return true;
    }

    /// GO is the only option that both ends the handshake and reports block sizes.
    @Test
    @Covers("tls.client-go")
    void an_export_behind_tls_is_entered_with_go() throws Exception {
        TlsCredentials own = TlsCredentials.x509(certificates, Endpoint.SERVER, true);
        try (NbdServer server = NbdServer.start(
                Exports.of(new Export("x", new MemoryDevice(SIZE))),
                ServerOptions.DEFAULT.withTls(ServerTls.required(own)))) {
            NbdUri uri = new NbdUri(server.listen(new Address.Tcp("127.0.0.1", 0)), "x");
            try (RemoteDevice device = RemoteDevice.open(RemoteOptions.of(uri).withTls(x509()))) {
                assertTrue(device.isEncrypted());
                assertNotNull(device.export().blockSizes());
            }
        }
    }
}
