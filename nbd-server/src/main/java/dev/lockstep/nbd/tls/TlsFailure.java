package dev.lockstep.nbd.tls;

import dev.lockstep.nbd.FailureLog;
import io.netty.handler.ssl.NotSslRecordException;
import java.io.EOFException;
import java.io.IOException;
import java.nio.channels.ClosedChannelException;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertPathValidatorException;
import java.security.cert.CertificateExpiredException;
import java.security.cert.CertificateNotYetValidException;
import java.security.cert.CertificateRevokedException;
import java.security.cert.PKIXReason;
import java.util.function.BiConsumer;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// Turns TLS failures into messages for users.
public final class TlsFailure {
    private static final String UNTRUSTED = "the certificate is not signed by a trusted authority";

    private static final String GONE = "the peer disconnected";

    private static final String KEYS_DIFFER = "the pre-shared keys differ";

    private static final String UNKNOWN_KEY = "the server has no pre-shared key for the client's user name";

    static final String NOT_TLS = "the peer does not use TLS; configure TLS on both sides or on neither";

    /// The kinds of failure, with the remedy for the operator of a server. It is empty if the text includes one.
    private enum Kind {
        EXPIRED("renew the client's certificate, and check the clocks"),
        NOT_YET_VALID("check the clocks"),
        DISCONNECTED(""),
        PLAINTEXT(""),
        NO_CERTIFICATE(""),
        REVOKED("issue a new certificate to the client"),
        STALE_LIST("renew or remove ca-crl.pem"),
        NOT_TRUSTED("add the client's authority to ca-cert.pem, or issue a new certificate to the client"),
        WRONG_KEY(""),
        UNKNOWN_USER(""),
        UNAUTHORIZED("add it to the authorization rules (tls-authz) to admit it"),
        OTHER("check the credentials on both sides");

        private final String remedy;

        Kind(String remedy) {
            this.remedy = remedy;
        }
    }

    private record Explanation(Kind kind, String words) {}

    private static final class Unauthorized extends IOException {
        private static final long serialVersionUID = 1;

        Unauthorized(String identity) {
            super("the client '%s' is not authorized".formatted(identity));
        }
    }

    private TlsFailure() {}

    /// Returns the innermost cause that is meaningful to a user.
    public static String words(@Nullable Throwable failure) {
        return explain(failure).words;
    }

    /// Returns the failure of a client that the authorization rules reject.
    public static IOException unauthorized(String identity) {
        return new Unauthorized(identity);
    }

    /// Returns whether a server has failed to establish a session, or has not authorized its client.
    public static boolean isRejection(Throwable failure) {
        return failure instanceof Unauthorized || TlsException.isCauseOf(failure);
    }

    /// Describes a handshake that has failed on a server, unless the client has only disconnected.
    ///
    /// @param log receives the kind of the failure for a [FailureLog], and its cause and remedy
    public static void report(@Nullable Throwable failure, BiConsumer<Object, String> log) {
        Explanation found = explain(failure);
        if (found.kind == Kind.DISCONNECTED) {
            LoggerFactory.getLogger(FailureLog.ADMISSION).info("the TLS handshake failed: {}", found.words);
        } else {
            log.accept(
                    found.kind,
                    (found.kind == Kind.UNAUTHORIZED ? "" : "the TLS handshake failed: ")
                            + found.words
                            + (found.kind.remedy.isEmpty() ? "" : "; " + found.kind.remedy));
        }
    }

    private static Explanation explain(@Nullable Throwable failure) {
        Explanation found = new Explanation(Kind.OTHER, failure == null ? "" : String.valueOf(failure.getMessage()));
        for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
            found = switch (cause) {
                case CertificateExpiredException e ->
                    new Explanation(Kind.EXPIRED, "the certificate has expired (%s)".formatted(e.getMessage()));
                case CertificateNotYetValidException e ->
                    new Explanation(
                            Kind.NOT_YET_VALID, "the certificate is not valid yet (%s)".formatted(e.getMessage()));
                case ClosedChannelException _ -> new Explanation(Kind.DISCONNECTED, GONE);
                // The exception's message contains all received data.
                case NotSslRecordException _ -> new Explanation(Kind.PLAINTEXT, NOT_TLS);
                case SSLException e
                when String.valueOf(e.getMessage()).contains("certificate_required") ->
                    new Explanation(
                            Kind.NO_CERTIFICATE,
                            "the server requires a client certificate; provide client-cert.pem and client-key.pem");
                case CertificateRevokedException _ -> new Explanation(Kind.REVOKED, "the certificate has been revoked");
                case CertPathValidatorException e
                when e.getReason() == CertPathValidatorException.BasicReason.UNDETERMINED_REVOCATION_STATUS ->
                    new Explanation(
                            Kind.STALE_LIST, "ca-crl.pem has no current revocation list from the certificate's issuer");
                case CertPathValidatorException e
                when e.getReason() == PKIXReason.NO_TRUST_ANCHOR -> new Explanation(Kind.NOT_TRUSTED, UNTRUSTED);
                case CertPathBuilderException e
                when e.getCause() == null -> new Explanation(Kind.NOT_TRUSTED, UNTRUSTED);
                case EOFException e when e.getMessage() == null -> new Explanation(Kind.DISCONNECTED, found.words);
                case Unauthorized e -> new Explanation(Kind.UNAUTHORIZED, String.valueOf(e.getMessage()));
                default -> cause.getMessage() == null ? found : new Explanation(found.kind, cause.getMessage());
            };
        }
        return explainAlert(found);
    }

    /// Returns whether a connection has failed because the server does not have the client's pre-shared key.
    ///
    /// @param failure one whose message includes the result of [#words]
    public static boolean isKeyRejection(Throwable failure) {
        String message = String.valueOf(failure.getMessage());
        return message.contains(KEYS_DIFFER) || message.contains(UNKNOWN_KEY);
    }

    /// Explains the messages that result from a mismatch in the configuration of the two sides.
    private static Explanation explainAlert(Explanation found) {
        String words = found.words;
        if (words.startsWith("decrypt_error(") || words.startsWith("bad_record_mac(")) {
            return new Explanation(
                    Kind.WRONG_KEY, KEYS_DIFFER + "; copy the same key file to both sides (%s)".formatted(words));
        }
        if (words.contains("unknown_psk_identity")) {
            return new Explanation(
                    Kind.UNKNOWN_USER, UNKNOWN_KEY + "; check --tls-username and the key file on both sides");
        }
        return words.contains("nrecognized SSL message") ? new Explanation(Kind.PLAINTEXT, NOT_TLS) : found;
    }
}
