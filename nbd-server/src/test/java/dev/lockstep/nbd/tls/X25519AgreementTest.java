package dev.lockstep.nbd.tls;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import org.bouncycastle.tls.TlsFatalAlert;
import org.bouncycastle.tls.crypto.TlsAgreement;
import org.bouncycastle.tls.crypto.impl.jcajce.JceX25519Domain;
import org.junit.jupiter.api.Test;

final class X25519AgreementTest {
    private final TlsAgreement ours = new X25519Agreement(BouncyCrypto.SHARED);

    @Test
    void the_secret_equals_that_of_the_jdk() throws IOException {
        TlsAgreement jdk = new JceX25519Domain(BouncyCrypto.SHARED).createECDH();
        ours.receivePeerValue(jdk.generateEphemeral());
        jdk.receivePeerValue(ours.generateEphemeral());
        assertArrayEquals(
                jdk.calculateSecret().extract(), ours.calculateSecret().extract());
    }

    @Test
    void a_malformed_key_and_a_point_of_small_order_are_rejected() throws IOException {
        assertThrows(TlsFatalAlert.class, () -> ours.receivePeerValue(new byte[31]));
        ours.receivePeerValue(new byte[32]);
        assertThrows(TlsFatalAlert.class, ours::calculateSecret);
    }
}
