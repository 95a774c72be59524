package dev.lockstep.nbd.tls;

import dev.lockstep.nbd.FailureLog;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CRL;
import java.security.cert.X509CRL;
import java.security.cert.X509Certificate;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/// The period in which a certificate or a revocation list of a server is valid.
///
/// A client that rejects the server's certificate may disconnect without giving a reason, so the server checks its
/// own files at each handshake.
///
/// @param what names the object and its file
record Validity(String what, Instant from, Instant until) {
    /// Returns the periods of a server's chain and, if it verifies clients, of its authority and revocation lists.
    static List<Validity> of(Path certificateFile, List<X509Certificate> chain, boolean verifyPeer) throws IOException {
        List<Validity> all = new ArrayList<>();
        chain.forEach(each -> all.add(of(certificateFile, each)));
        if (!verifyPeer) {
            return all;
        }
        // The file may keep the predecessor of a renewed authority.
        Path authorities = certificateFile.resolveSibling("ca-cert.pem");
        Pem.certificates(authorities).stream()
                .filter(each ->
                        each.getSubjectX500Principal().equals(chain.getLast().getIssuerX500Principal()))
                .map(each -> of(authorities, each))
                .max(Comparator.comparing(Validity::until))
                .ifPresent(all::add);
        Path revoked = certificateFile.resolveSibling("ca-crl.pem");
        if (Files.exists(revoked)) {
            for (CRL each : Pem.revocations(revoked)) {
                if (each instanceof X509CRL list && list.getNextUpdate() != null) {
                    all.add(new Validity(
                            "the revocation list in " + revoked,
                            list.getThisUpdate().toInstant(),
                            list.getNextUpdate().toInstant()));
                }
            }
        }
        return all;
    }

    private static Validity of(Path file, X509Certificate certificate) {
        return new Validity(
                "the certificate '%s' in %s"
                        .formatted(certificate.getSubjectX500Principal().getName(), file),
                certificate.getNotBefore().toInstant(),
                certificate.getNotAfter().toInstant());
    }

    /// Logs an error if the period does not include `now`.
    void check(Instant now, FailureLog log) {
        if (now.isAfter(until)) {
            log.error(
                    this,
                    "%s expired at %s, so TLS handshakes fail; renew it, which needs no restart"
                            .formatted(what, until));
        } else if (now.isBefore(from)) {
            log.error(
                    this,
                    "%s is not valid before %s, so TLS handshakes fail; check the clock, or issue it again"
                            .formatted(what, from));
        }
    }
}
