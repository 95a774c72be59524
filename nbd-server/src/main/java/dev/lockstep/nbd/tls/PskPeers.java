package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Vector;
import javax.net.ssl.SSLEngine;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.BasicTlsPSKExternal;
import org.bouncycastle.tls.BasicTlsPSKIdentity;
import org.bouncycastle.tls.CipherSuite;
import org.bouncycastle.tls.EncryptionAlgorithm;
import org.bouncycastle.tls.PRFAlgorithm;
import org.bouncycastle.tls.PSKTlsClient;
import org.bouncycastle.tls.PSKTlsServer;
import org.bouncycastle.tls.ProtocolVersion;
import org.bouncycastle.tls.PskIdentity;
import org.bouncycastle.tls.TlsClientProtocol;
import org.bouncycastle.tls.TlsContext;
import org.bouncycastle.tls.TlsFatalAlert;
import org.bouncycastle.tls.TlsPSKExternal;
import org.bouncycastle.tls.TlsPSKIdentityManager;
import org.bouncycastle.tls.TlsServerProtocol;
import org.bouncycastle.tls.TlsUtils;
import org.jspecify.annotations.Nullable;

/// The client and server for TLS with pre-shared keys: protocol versions, cipher suites and key
/// selection.
final class PskPeers {
    /// Only C2 uses the processor's AES instructions. Without them, ChaCha20 is four times as fast as AES.
    static final boolean LACKS_C2 = System.getProperty("java.vm.info", "").contains("emulated-client");

    /// AEAD suites only, those with forward secrecy first. In TLS 1.3 an external key uses SHA-256,
    /// which restricts the suites (RFC 8446, 4.2.11).
    private static final int[] CIPHER_SUITES = {
        LACKS_C2 ? CipherSuite.TLS_CHACHA20_POLY1305_SHA256 : CipherSuite.TLS_AES_128_GCM_SHA256,
        LACKS_C2 ? CipherSuite.TLS_AES_128_GCM_SHA256 : CipherSuite.TLS_CHACHA20_POLY1305_SHA256,
        CipherSuite.TLS_ECDHE_PSK_WITH_AES_256_GCM_SHA384,
        CipherSuite.TLS_ECDHE_PSK_WITH_AES_128_GCM_SHA256,
        CipherSuite.TLS_ECDHE_PSK_WITH_CHACHA20_POLY1305_SHA256,
        CipherSuite.TLS_DHE_PSK_WITH_AES_256_GCM_SHA384,
        CipherSuite.TLS_DHE_PSK_WITH_AES_128_GCM_SHA256,
        CipherSuite.TLS_DHE_PSK_WITH_CHACHA20_POLY1305_SHA256,
        CipherSuite.TLS_PSK_WITH_AES_256_GCM_SHA384,
        CipherSuite.TLS_PSK_WITH_AES_128_GCM_SHA256,
        CipherSuite.TLS_PSK_WITH_CHACHA20_POLY1305_SHA256,
    };

    private PskPeers() {}

    /// Runs at the end of a successful handshake.
    interface Completion {
        /// Records the session.
        ///
        /// @throws IOException to reject it
        void completed(BouncySession session, String identity, TlsContext context) throws IOException;
    }

    /// A server's keys.
    interface Secrets {
        /// Returns the key of an identity; null if there is none.
        byte @Nullable [] of(String identity);
    }

    static SSLEngine client(String username, byte[] key, Completion completion) {
        BouncySession session = new BouncySession();
        return new BouncyEngine(true, session, () -> {
            TlsClientProtocol protocol = new TlsClientProtocol();
            protocol.connect(new Client(session, username, key, completion));
            return protocol;
        });
    }

    static SSLEngine server(Secrets keys, Completion completion) {
        BouncySession session = new BouncySession();
        return new BouncyEngine(false, session, () -> {
            TlsServerProtocol protocol = new TlsServerProtocol();
            protocol.accept(new Server(session, new Keys(keys), completion));
            return protocol;
        });
    }

    private static TlsPSKExternal external(byte[] identity, byte[] key) {
        return new BasicTlsPSKExternal(
                identity, BouncyCrypto.SHARED.createSecret(key.clone()), PRFAlgorithm.tls13_hkdf_sha256);
    }

    private static int[] supportedCipherSuites() {
        return TlsUtils.getSupportedCipherSuites(BouncyCrypto.SHARED, CIPHER_SUITES);
    }

    /// The client side.
    private static final class Client extends PSKTlsClient {
        private final BouncySession session;
        private final String username;
        private final byte[] key;
        private final Completion completion;

        Client(BouncySession session, String username, byte[] key, Completion completion) {
            super(BouncyCrypto.SHARED, new BasicTlsPSKIdentity(username.getBytes(StandardCharsets.UTF_8), key.clone()));
            this.session = session;
            this.username = username;
            this.key = key;
            this.completion = completion;
        }

        @Override
        protected ProtocolVersion[] getSupportedVersions() {
            return BouncyEngine.VERSIONS;
        }

        @Override
        protected int[] getSupportedCipherSuites() {
            return supportedCipherSuites();
        }

        @Override
        public Vector<TlsPSKExternal> getExternalPSKs() {
            return new Vector<>(List.of(external(username.getBytes(StandardCharsets.UTF_8), key)));
        }

        @Override
        public void notifyHandshakeComplete() throws IOException {
            completion.completed(session, username, context);
            session.setPeer(new BouncySession.User(username));
        }
    }

    /// The server side.
    private static final class Server extends PSKTlsServer {
        private final BouncySession session;
        private final Keys keys;
        private final Completion completion;

        Server(BouncySession session, Keys keys, Completion completion) {
            super(BouncyCrypto.SHARED, keys);
            this.completion = completion;
            this.session = session;
            this.keys = keys;
        }

        @Override
        protected ProtocolVersion[] getSupportedVersions() {
            return BouncyEngine.VERSIONS;
        }

        @Override
        protected int[] getSupportedCipherSuites() {
            return supportedCipherSuites();
        }

        /// A client that offers ChaCha20 first lacks fast AES, and gets its choice. Otherwise the server's order
        /// applies: GnuTLS offers AES-256, ChaCha20 and then AES-128, and a key rules out the first in TLS 1.3.
        @Override
        protected boolean preferLocalCipherSuites() {
            return TlsUtils.getEncryptionAlgorithm(offeredCipherSuites[0]) != EncryptionAlgorithm.CHACHA20_POLY1305;
        }

        @Override
        @SuppressWarnings("rawtypes") // as it is inherited
        public @Nullable TlsPSKExternal getExternalPSK(Vector identities) {
            for (Object offered : identities) {
                byte[] identity = ((PskIdentity) offered).getIdentity();
                byte[] key = keys.getPSK(identity);
                if (key != null) {
                    return external(identity, key);
                }
            }
            return null;
        }

        /// In TLS 1.3 this is only called if the client has offered no known identity.
        @Override
        public org.bouncycastle.tls.@Nullable TlsCredentials getCredentials() throws IOException {
            if (TlsUtils.isTLSv13(context)) {
                throw new TlsFatalAlert(AlertDescription.unknown_psk_identity);
            }
            return super.getCredentials();
        }

        @Override
        public void notifyHandshakeComplete() throws IOException {
            String used = keys.used;
            if (used != null) {
                completion.completed(session, used, context);
                session.setPeer(new BouncySession.User(used));
            }
        }
    }

    /// A server's keys, and the identity that the handshake selected.
    private static final class Keys implements TlsPSKIdentityManager {
        private final Secrets keys;
        private @Nullable String used;

        Keys(Secrets keys) {
            this.keys = keys;
        }

        @Override
        public byte @Nullable [] getHint() {
            return null;
        }

        @Override
        public byte @Nullable [] getPSK(byte[] identity) {
            String username = new String(identity, StandardCharsets.UTF_8);
            byte[] key = keys.of(username);
            if (key != null) {
                used = username;
            }
            return key == null ? null : key.clone();
        }
    }
}
