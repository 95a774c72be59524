package dev.lockstep.nbd.tls;

import io.netty.handler.ssl.NotSslRecordException;
import java.nio.channels.ClosedChannelException;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertPathValidatorException;
import java.security.cert.CertificateExpiredException;
import java.security.cert.CertificateNotYetValidException;
import java.security.cert.CertificateRevokedException;
import java.security.cert.PKIXReason;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;

/// Turns TLS failures into messages for users.
public final class TlsFailure {
    private static final String UNTRUSTED = "the certificate is not signed by a trusted authority";

    private static final String GONE = "the peer disconnected";

    private static final String KEYS_DIFFER = "the pre-shared keys differ";

    private static final String UNKNOWN_KEY = "the server has no pre-shared key for the client's user name";

    static final String NOT_TLS = "the peer does not use TLS; configure TLS on both sides or on neither";

    private TlsFailure() {}

    /// Returns the innermost cause that is meaningful to a user.
    public static String words(@Nullable Throwable failure) {
        String words = failure == null ? "" : String.valueOf(failure.getMessage());
        for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
            words = switch (cause) {
                case CertificateExpiredException e -> "the certificate has expired (%s)".formatted(e.getMessage());
                case CertificateNotYetValidException e ->
                    "the certificate is not valid yet (%s)".formatted(e.getMessage());
                case ClosedChannelException _ -> GONE;
                // The exception's message contains all received data.
                case NotSslRecordException _ -> NOT_TLS;
                case SSLException e
                when String.valueOf(e.getMessage()).contains("certificate_required") ->
                    "the server requires a client certificate; provide client-cert.pem and client-key.pem";
                case CertificateRevokedException _ -> "the certificate has been revoked";
                case CertPathValidatorException e
                when e.getReason() == CertPathValidatorException.BasicReason.UNDETERMINED_REVOCATION_STATUS ->
                    "ca-crl.pem has no current revocation list from the certificate's issuer";
                case CertPathValidatorException e when e.getReason() == PKIXReason.NO_TRUST_ANCHOR -> UNTRUSTED;
                case CertPathBuilderException e when e.getCause() == null -> UNTRUSTED;
                default -> cause.getMessage() == null ? words : cause.getMessage();
            };
        }
        return explainAlert(words);
    }

    /// Returns whether a connection has failed because the server does not have the client's pre-shared key.
    ///
    /// @param failure one whose message includes the result of [#words]
    /// @hidden
    public static boolean isKeyRejection(Throwable failure) {
        String message = String.valueOf(failure.getMessage());
        return message.contains(KEYS_DIFFER) || message.contains(UNKNOWN_KEY);
    }

    /// Explains the messages that result from a mismatch in the configuration of the two sides.
    private static String explainAlert(String words) {
        if (words.startsWith("decrypt_error(") || words.startsWith("bad_record_mac(")) {
            return KEYS_DIFFER + "; copy the same key file to both sides (%s)".formatted(words);
        }
        if (words.contains("unknown_psk_identity")) {
            return UNKNOWN_KEY + "; check --tls-username and the key file on both sides";
        }
        return words.contains("nrecognized SSL message") ? NOT_TLS : words;
    }
}
