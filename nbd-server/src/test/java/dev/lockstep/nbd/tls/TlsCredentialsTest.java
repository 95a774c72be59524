package dev.lockstep.nbd.tls;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import io.netty.handler.codec.DecoderException;
import io.netty.handler.ssl.NotSslRecordException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests TLS credentials, from loading their files to exchanging data between client and server.
@NeedsPeers
class TlsCredentialsTest {
    private static final String KEY = "00112233445566778899aabbccddeeff";

    @TempDir
    private Path directory;

    private Path dir = Path.of("");
    private @Nullable Authority authority;

    @BeforeEach
    void makeFiles() throws Exception {
        dir = directory.resolve("pki");
        authority = Authority.in(directory.resolve("ca"));
        authority().server(dir);
        authority().client(dir, "client");
    }

    private Authority authority() {
        Authority made = authority;
        if (made == null) {
            throw new IllegalStateException();
        }
        return made;
    }

    private TlsCredentials server() {
        return TlsCredentials.x509(dir, Endpoint.SERVER, true);
    }

    private TlsCredentials client() {
        return TlsCredentials.x509(dir, Endpoint.CLIENT, true);
    }

    /// Both ends after a handshake.
    private record ChannelPair(TlsChannel server, TlsChannel client) implements AutoCloseable {
        @Override
        public void close() throws IOException {
            server.close();
            client.close();
        }
    }

    private static ChannelPair connect(TlsCredentials server, TlsCredentials client) throws Exception {
        return connect(server, client, "localhost");
    }

    /// @throws IOException the server's error if there is one, otherwise the client's
    private static ChannelPair connect(TlsCredentials server, TlsCredentials client, String host) throws Exception {
        try (ServerSocketChannel listener = ServerSocketChannel.open();
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            listener.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            SocketChannel near = SocketChannel.open(listener.getLocalAddress());
            SocketChannel far = listener.accept();
            Future<TlsChannel> serving = threads.submit(handshake(far, server, null));
            Future<TlsChannel> clientHandshake = threads.submit(handshake(near, client, host));
            try {
                return new ChannelPair(serving.get(), clientHandshake.get());
            } catch (ExecutionException e) {
                throw e.getCause() instanceof IOException failed ? failed : e;
            }
        }
    }

    private static Callable<TlsChannel> handshake(
            SocketChannel socket, TlsCredentials credentials, @Nullable String host) {
        return () -> {
            try {
                return TlsChannel.handshake(socket, credentials.newEngine(host));
            } catch (IOException e) {
                socket.close();
                throw e;
            }
        };
    }

    private static String failure(TlsCredentials server, TlsCredentials client) {
        return String.valueOf(
                assertThrows(IOException.class, () -> connect(server, client)).getMessage());
    }

    @Test
    void both_ends_exchange_data_and_the_server_knows_the_client_name() throws Exception {
        try (ChannelPair ends = connect(server(), client())) {
            assertEquals("CN=client", ends.server().identity());
            assertEquals("CN=localhost", ends.client().identity());
            assertStreams(ends.client(), ends.server());
            assertStreams(ends.server(), ends.client());
        }
    }

    @Test
    void pre_shared_keys_work_like_certificates() throws Exception {
        Files.writeString(directory.resolve("keys.psk"), "alice:%s\nqemu:%s\n".formatted(KEY, KEY));
        TlsCredentials server = TlsCredentials.psk(directory, Endpoint.SERVER, "");
        try (ChannelPair ends = connect(server, TlsCredentials.psk(directory, Endpoint.CLIENT, "alice"))) {
            assertEquals("alice", ends.server().identity());
            assertStreams(ends.client(), ends.server());
            assertStreams(ends.server(), ends.client());
        }
    }

    /// Sends some MiB in odd pieces, gathered from two buffers, and reads them in odd pieces.
    private static void assertStreams(TlsChannel from, TlsChannel to) throws Exception {
        byte[] sent = new byte[3_000_001];
        new Random(3).nextBytes(sent);
        byte[] received = new byte[sent.length];
        Thread sender = Thread.ofVirtual().start(() -> {
            try {
                for (int at = 0; at < sent.length; at += 100_001) {
                    int end = Math.min(sent.length, at + 100_001);
                    int middle = Math.min(end, at + 17);
                    from.write(new ByteBuffer[] {
                        ByteBuffer.wrap(sent, at, middle - at), ByteBuffer.wrap(sent, middle, end - middle)
                    });
                }
            } catch (IOException e) {
                throw new IllegalStateException(e);
            }
        });
        ByteBuffer target = ByteBuffer.wrap(received);
        for (int piece = 1; target.position() < received.length; piece = piece * 3 % 70_001 + 1) {
            target.limit(Math.min(received.length, target.position() + piece));
            assertTrue(to.read(target) > 0 || !target.hasRemaining());
        }
        sender.join();
        assertArrayEquals(sent, received);
    }

    @ParameterizedTest
    @ValueSource(strings = {"rsa", "ecdsa", "ed25519", "rsa-pss"})
    void every_kind_of_key_is_read_as_gnutls_and_as_openssl_write_it(String type) throws Exception {
        authority().issue(dir, "server", type, "cn = \"localhost\"", "dns_name = \"localhost\"");
        connect(server(), client()).close();
        Path key = dir.resolve("server-key.pem");
        Path other = dir.resolve("other.pem");
        Authority.run(List.of("openssl", "pkey", "-in", "" + key, "-out", "" + other));
        Files.move(other, key, StandardCopyOption.REPLACE_EXISTING);
        connect(server(), client()).close();
        if (type.equals("rsa") || type.equals("ecdsa")) {
            Authority.run(List.of("openssl", "pkey", "-traditional", "-in", "" + key, "-out", "" + other));
            Files.move(other, key, StandardCopyOption.REPLACE_EXISTING);
            connect(server(), client()).close();
        }
    }

    @Test
    void new_files_are_used_by_the_next_handshake_and_broken_ones_are_not() throws Exception {
        TlsCredentials server = server();
        connect(server, client()).close();
        authority().issue(dir, "server", "ecdsa", "cn = \"new\"", "dns_name = \"localhost\"");
        try (ChannelPair ends = connect(server, client())) {
            assertEquals("CN=new", ends.client().identity());
        }
        Files.writeString(dir.resolve("server-key.pem"), "rubbish");
        try (ChannelPair ends = connect(server, client())) {
            assertEquals("CN=new", ends.client().identity());
        }
        authority().issue(dir, "server", "ecdsa", "cn = \"newer\"", "dns_name = \"localhost\"");
        try (ChannelPair ends = connect(server, client())) {
            assertEquals("CN=newer", ends.client().identity());
        }
    }

    @Test
    void a_revoked_client_is_refused_from_the_next_handshake_on() throws Exception {
        TlsCredentials server = server();
        authority().revoke(dir, false);
        connect(server, TlsCredentials.x509(dir, Endpoint.CLIENT, false)).close();
        authority().revoke(dir, true);
        assertTrue(failure(server, TlsCredentials.x509(dir, Endpoint.CLIENT, false))
                .contains("revoked"));
    }

    @Test
    void a_client_without_a_certificate_is_rejected_unless_verification_is_off() throws Exception {
        Path bare = Files.createDirectory(directory.resolve("bare"));
        Files.copy(dir.resolve("ca-cert.pem"), bare.resolve("ca-cert.pem"));
        TlsCredentials client = TlsCredentials.x509(bare, Endpoint.CLIENT, true);
        assertTrue(failure(server(), client).contains("certificate"));
        TlsCredentials nonVerifying = TlsCredentials.x509(dir, Endpoint.SERVER, false);
        try (ChannelPair ends = connect(nonVerifying, client)) {
            assertEquals("", ends.server().identity());
        }
    }

    @Test
    void a_server_is_refused_for_a_wrong_authority_name_or_date() throws Exception {
        Path other = directory.resolve("other");
        Authority.in(directory.resolve("other-ca")).client(other, "client");
        TlsCredentials nonVerifying = TlsCredentials.x509(dir, Endpoint.SERVER, false);
        assertClientRefuses(nonVerifying, TlsCredentials.x509(other, Endpoint.CLIENT, true), "localhost", "signed");
        connect(nonVerifying, TlsCredentials.x509(other, Endpoint.CLIENT, false))
                .close();
        assertClientRefuses(nonVerifying, client(), "elsewhere", "elsewhere");
        authority()
                .issue(
                        dir,
                        "server",
                        "ecdsa",
                        "cn = \"localhost\"",
                        "dns_name = \"localhost\"",
                        "activation_date = \"2020-01-01 00:00:00\"",
                        "expiration_date = \"2020-02-01 00:00:00\"");
        assertClientRefuses(nonVerifying, client(), "localhost", "expired");
        assertRejected("is expired or not yet valid (NotAfter: ", nonVerifying);
        TlsCredentials.x509(dir, Endpoint.SERVER, false, null, false).check();
    }

    @Test
    void a_disconnect_during_the_handshake_suggests_different_credentials() throws Exception {
        try (ServerSocketChannel listener = ServerSocketChannel.open()) {
            listener.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            try (SocketChannel near = SocketChannel.open(listener.getLocalAddress())) {
                listener.accept().close();
                String words =
                        String.valueOf(assertThrows(IOException.class, handshake(near, client(), "localhost")::call)
                                .getMessage());
                assertTrue(words.contains("may require different credentials"), words);
            }
        }
    }

    @Test
    void a_slow_peer_is_not_reported_as_one_with_different_credentials() throws Exception {
        try (ServerSocketChannel listener = ServerSocketChannel.open()) {
            listener.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            try (SocketChannel near = SocketChannel.open(listener.getLocalAddress());
                    Deadline _ = Deadline.closing(Duration.ofMillis(100), near)) {
                IOException failure = assertThrows(IOException.class, handshake(near, client(), "localhost")::call);
                assertEquals(
                        "the TLS handshake did not complete in time; the peer may be overloaded", failure.getMessage());
            }
        }
    }

    private static void assertClientRefuses(TlsCredentials server, TlsCredentials client, String host, String word)
            throws Exception {
        try (ServerSocketChannel listener = ServerSocketChannel.open()) {
            listener.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            try (SocketChannel near = SocketChannel.open(listener.getLocalAddress())) {
                SocketChannel far = listener.accept();
                Thread serving = Thread.startVirtualThread(
                        () -> assertThrows(IOException.class, handshake(far, server, null)::call));
                String words = String.valueOf(assertThrows(IOException.class, handshake(near, client, host)::call)
                        .getMessage());
                serving.join();
                assertTrue(words.contains(word), words);
            }
        }
    }

    @Test
    void the_error_for_an_unreadable_file_names_the_file() throws Exception {
        Files.writeString(dir.resolve("ca-cert.pem"), "rubbish");
        assertRejected("ca-cert.pem", server());
        Files.delete(dir.resolve("ca-cert.pem"));
        assertRejected("cannot read " + dir.resolve("ca-cert.pem"), server());
        authority().server(dir);
        Path untrusted = authority().server(directory.resolve("stranger"));
        Files.copy(
                untrusted.resolve("server-key.pem"),
                dir.resolve("server-key.pem"),
                StandardCopyOption.REPLACE_EXISTING);
        assertRejected("does not match the certificate", server());
        Files.copy(
                untrusted.resolve("server-cert.pem"),
                dir.resolve("server-cert.pem"),
                StandardCopyOption.REPLACE_EXISTING);
        server().check();
        Files.copy(
                Authority.in(directory.resolve("other-ca")).directory().resolve("ca-cert.pem"),
                dir.resolve("ca-cert.pem"),
                StandardCopyOption.REPLACE_EXISTING);
        assertRejected("is not signed by an authority in " + dir, server());
        Path locked = dir.resolve("locked.pem");
        Authority.run(
                List.of("openssl", "genpkey", "-algorithm", "RSA", "-aes256", "-pass", "pass:x", "-out", "" + locked));
        Files.move(locked, dir.resolve("server-key.pem"), StandardCopyOption.REPLACE_EXISTING);
        assertRejected("encrypted", server());
        TlsCredentials psk = TlsCredentials.psk(directory, Endpoint.CLIENT, "alice");
        assertRejected("keys.psk", psk);
        Files.writeString(directory.resolve("keys.psk"), "qemu:%s\n".formatted(KEY));
        assertRejected("the user 'alice'", psk);
        Files.writeString(directory.resolve("keys.psk"), "qemu:%s\nalice:nothex\n".formatted(KEY));
        assertRejected("line 2", psk);
        Files.writeString(directory.resolve("keys.psk"), "alice:\n");
        assertRejected("keys.psk, line 1: the key is empty", psk);
    }

    @Test
    void an_encrypted_key_is_read_with_its_password_and_no_other() throws Exception {
        Path dir = authority().server(directory.resolve("server"));
        Path key = dir.resolve("server-key.pem");
        Path plain = Files.move(key, dir.resolve("plain.pem"));
        for (String cipher : List.of("aes-256-cbc", "aes-128-cbc")) {
            Authority.run(List.of(
                    "openssl",
                    "pkcs8",
                    "-topk8",
                    "-v2",
                    cipher,
                    "-passout",
                    "pass:open",
                    "-in",
                    "" + plain,
                    "-out",
                    "" + key));
            TlsCredentials.x509(dir, Endpoint.SERVER, true, "open".toCharArray(), true)
                    .check();
            TlsCredentials.x509(dir, Endpoint.SERVER, true, "open\r\n".toCharArray(), true)
                    .check();
            assertRejected("its password is missing", TlsCredentials.x509(dir, Endpoint.SERVER, true));
            assertRejected(
                    "the password of " + key,
                    TlsCredentials.x509(dir, Endpoint.SERVER, true, "wrong".toCharArray(), true));
        }
    }

    @Test
    void bytes_received_instead_of_tls_are_not_logged() {
        String hex = "00".repeat(600);
        assertEquals(
                TlsFailure.NOT_TLS,
                TlsFailure.words(new DecoderException(new NotSslRecordException("not an SSL/TLS record: " + hex))));
    }

    private static void assertRejected(String words, TlsCredentials credentials) {
        String message = String.valueOf(
                assertThrows(IOException.class, credentials::check).getMessage());
        assertTrue(message.contains(words), message);
    }

    @Test
    void the_first_matching_rule_of_a_list_applies() {
        TlsAuthorization list = TlsAuthorization.list(
                List.of(
                        new TlsAuthorization.Rule("CN=bob,O=a", false, false),
                        new TlsAuthorization.Rule("CN=*,O=?", true, true)),
                false);
        assertTrue(list.allows("CN=alice,O=a"));
        assertFalse(list.allows("CN=bob,O=a"));
        assertFalse(list.allows("CN=alice,O=long"));
        assertFalse(list.allows(""));
    }

    @Test
    void pem_files_may_be_combined_indented_and_saved_as_utf_16() throws Exception {
        Path certificate = dir.resolve("server-cert.pem");
        Path key = dir.resolve("server-key.pem");
        String both = Files.readString(certificate).strip() + Files.readString(key);
        Files.writeString(certificate, both.indent(4).replace("\n", "\r\n"), StandardCharsets.UTF_16);
        Files.writeString(key, "\ufeff" + both.replace('\n', ' '));
        connect(server(), client()).close();
        Files.delete(key);
        connect(server(), client()).close();
        Files.writeString(certificate, "\n" + both.replace("-----END CERTIFICATE-----", ""));
        assertRejected("server-cert.pem, line 2: the CERTIFICATE block is incomplete", server());
    }

    @Test
    void a_key_file_from_windows_matches_a_plain_one() throws Exception {
        Files.writeString(directory.resolve("keys.psk"), "\ufeff alice : %s  # laptop\r\n".formatted(KEY));
        Files.writeString(dir.resolve("keys.psk"), "alice:" + KEY);
        try (ChannelPair ends = connect(
                TlsCredentials.psk(directory, Endpoint.SERVER, ""),
                TlsCredentials.psk(dir, Endpoint.CLIENT, "alice"))) {
            assertEquals("alice", ends.server().identity());
        }
    }
}
