package dev.lockstep.nbd.tls;

import static org.bouncycastle.tls.CipherSuite.TLS_AES_128_GCM_SHA256;
import static org.bouncycastle.tls.CipherSuite.TLS_AES_256_GCM_SHA384;
import static org.bouncycastle.tls.CipherSuite.TLS_CHACHA20_POLY1305_SHA256;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Objects;
import java.util.Vector;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.SSLEngine;
import org.bouncycastle.tls.BasicTlsPSKExternal;
import org.bouncycastle.tls.PSKTlsClient;
import org.bouncycastle.tls.ProtocolVersion;
import org.bouncycastle.tls.TlsClientProtocol;
import org.bouncycastle.tls.TlsPSKExternal;
import org.junit.jupiter.api.Test;

class PskPeersTest {
    private static final byte[] USER = {'u'};
    private static final byte[] KEY = new byte[32];

    @Test
    void the_server_chooses_its_fastest_cipher_for_a_client_with_the_order_of_gnutls() throws IOException {
        int fastest = PskPeers.LACKS_C2 ? TLS_CHACHA20_POLY1305_SHA256 : TLS_AES_128_GCM_SHA256;
        assertEquals(fastest, chosen(TLS_AES_256_GCM_SHA384, TLS_CHACHA20_POLY1305_SHA256, TLS_AES_128_GCM_SHA256));
        assertEquals(fastest, chosen(TLS_AES_128_GCM_SHA256, TLS_CHACHA20_POLY1305_SHA256));
    }

    @Test
    void a_client_that_offers_chacha20_first_gets_it() throws IOException {
        assertEquals(TLS_CHACHA20_POLY1305_SHA256, chosen(TLS_CHACHA20_POLY1305_SHA256, TLS_AES_128_GCM_SHA256));
    }

    /// Returns the suite in the server's reply to a client that offers these.
    private static int chosen(int... offered) throws IOException {
        AtomicInteger chosen = new AtomicInteger();
        TlsClientProtocol client = new TlsClientProtocol();
        client.connect(new PSKTlsClient(BouncyCrypto.SHARED, USER, KEY) {
            @Override
            protected ProtocolVersion[] getSupportedVersions() {
                return ProtocolVersion.TLSv13.only();
            }

            @Override
            protected int[] getSupportedCipherSuites() {
                return offered;
            }

            @Override
            public Vector<TlsPSKExternal> getExternalPSKs() {
                return new Vector<>(List.of(new BasicTlsPSKExternal(USER, BouncyCrypto.SHARED.createSecret(KEY))));
            }

            @Override
            public void notifySelectedCipherSuite(int suite) {
                chosen.set(suite);
            }
        });
        ByteBuffer records = ByteBuffer.allocate(TlsRecord.BYTES_MAX);
        client.readOutput(records, client.getAvailableOutputBytes());
        SSLEngine server = PskPeers.server(_ -> KEY, (_, _, _) -> {});
        server.unwrap(records.flip(), ByteBuffer.allocate(TlsRecord.BYTES_MAX));
        Objects.requireNonNull(server.getDelegatedTask()).run();
        server.wrap(ByteBuffer.allocate(0), records.clear());
        client.offerInput(records.array(), 0, records.position());
        return chosen.get();
    }
}
