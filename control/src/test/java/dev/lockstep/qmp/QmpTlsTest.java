package dev.lockstep.qmp;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsAuthorization;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import dev.lockstep.nbd.tls.TlsException;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the QMP monitor on connections that use TLS from the first byte.
class QmpTlsTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    private Path directory;

    private final QmpServer server = new QmpServer(new QmpServer.Version(1, 2, 3), InstantSource.system());

    @BeforeEach
    void writeKeys() throws IOException {
        Files.writeString(directory.resolve("keys.psk"), "alice:0011223344556677\nbob:8899aabb\n");
    }

    @AfterEach
    void stop() {
        server.close();
    }

    private Address listen(TlsAuthorization authorization) throws IOException {
        TlsCredentials keys = TlsCredentials.psk(directory, Endpoint.SERVER, "");
        return server.listen(
                Address.parse("127.0.0.1:0"), ServerTls.required(keys).withAuthorization(authorization));
    }

    private ClientTls key(String username) {
        return ClientTls.required(TlsCredentials.psk(directory, Endpoint.CLIENT, username));
    }

    private static QmpClient connect(Address address, @Nullable ClientTls tls)
            throws IOException, InterruptedException {
        return QmpClient.connect(address, TIMEOUT, tls, new QmpClient.Listener() {});
    }

    @Test
    void commands_and_events_work_over_tls() throws Exception {
        server.register(
                "echo",
                List.of(Parameter.required("text", Parameter.Type.STRING)),
                (arguments, _) -> arguments.deepCopy());
        try (QmpClient client = connect(listen(TlsAuthorization.ANYONE), key("alice"))) {
            String text = "x".repeat(200_000);
            assertEquals(
                    text,
                    client.execute("echo", Json.object().put("text", text), TIMEOUT)
                            .get("text")
                            .asString());
        }
    }

    @Test
    void a_plaintext_client_gets_no_reply_and_occupies_no_slot() throws Exception {
        Address address = listen(TlsAuthorization.ANYONE);
        assertThrows(
                IOException.class,
                () -> QmpClient.connect(address, Duration.ofMillis(300), new QmpClient.Listener() {})
                        .close());
        await().atMost(TIMEOUT).until(() -> server.connectionCount() == 0);
    }

    @Test
    void an_unauthorized_client_is_disconnected() throws Exception {
        Address address = listen(TlsAuthorization.only("alice"));
        connect(address, key("alice")).close();
        IOException refused = assertThrows(
                IOException.class, () -> connect(address, key("bob")).close());
        assertTrue(String.valueOf(refused.getMessage()).contains("lost"), refused::toString);
    }

    @Test
    void a_wrong_key_fails_with_a_tls_exception(@TempDir Path other) throws Exception {
        Address address = listen(TlsAuthorization.ANYONE);
        Files.writeString(other.resolve("keys.psk"), "alice:7766554433221100\n");
        ClientTls wrong = ClientTls.required(TlsCredentials.psk(other, Endpoint.CLIENT, "alice"));
        IOException refused =
                assertThrows(IOException.class, () -> connect(address, wrong).close());
        assertTrue(TlsException.isCauseOf(refused), refused::toString);
    }
}
