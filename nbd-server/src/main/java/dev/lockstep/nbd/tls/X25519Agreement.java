package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.util.Arrays;
import org.bouncycastle.math.ec.rfc7748.X25519;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.TlsFatalAlert;
import org.bouncycastle.tls.crypto.TlsAgreement;
import org.bouncycastle.tls.crypto.TlsCrypto;
import org.bouncycastle.tls.crypto.TlsSecret;

/// One X25519 key exchange with Bouncy Castle's arithmetic. The JDK's takes five times as long until C2 has compiled
/// it,
/// and a server with few connections never gets there.
final class X25519Agreement implements TlsAgreement {
    /// The u-coordinate of the base point. Multiplying it like any other point avoids building a table.
    private static final byte[] BASE_POINT = Arrays.copyOf(new byte[] {9}, X25519.POINT_SIZE);

    private final TlsCrypto crypto;
    private final byte[] privateKey = new byte[X25519.SCALAR_SIZE];
    private final byte[] peerKey = new byte[X25519.POINT_SIZE];

    X25519Agreement(TlsCrypto crypto) {
        this.crypto = crypto;
        X25519.generatePrivateKey(crypto.getSecureRandom(), privateKey);
    }

    @Override
    public byte[] generateEphemeral() {
        byte[] publicKey = new byte[X25519.POINT_SIZE];
        X25519.scalarMult(privateKey, 0, BASE_POINT, 0, publicKey, 0);
        return publicKey;
    }

    @Override
    public void receivePeerValue(byte[] value) throws IOException {
        if (value.length != peerKey.length) {
            throw new TlsFatalAlert(AlertDescription.illegal_parameter);
        }
        System.arraycopy(value, 0, peerKey, 0, peerKey.length);
    }

    /// Rejects a point of small order, whose result is zero (RFC 8446, 7.4.2).
    @Override
    public TlsSecret calculateSecret() throws IOException {
        byte[] secret = new byte[X25519.POINT_SIZE];
        try {
            if (!X25519.calculateAgreement(privateKey, 0, peerKey, 0, secret, 0)) {
                throw new TlsFatalAlert(AlertDescription.illegal_parameter);
            }
            return crypto.createSecret(secret);
        } finally {
            Arrays.fill(privateKey, (byte) 0);
            Arrays.fill(secret, (byte) 0);
        }
    }
}
