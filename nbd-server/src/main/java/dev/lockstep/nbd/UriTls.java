package dev.lockstep.nbd;

import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// The TLS parameters of an `nbds` URI, as defined by the NBD project's URI document and, for the files, by libnbd.
///
/// @param certificates `tls-certificates`: the directory with `ca-cert.pem` and optionally `client-cert.pem` and
///     `client-key.pem`
/// @param pskFile `tls-psk-file`: the file with pre-shared keys; if it is given, they are used
/// @param username `tls-username`, or the part before `@`: selects the key; null means the current user
/// @param hostname `tls-hostname`: the name to expect in the server's certificate
/// @param verifyPeer `tls-verify-peer`: whether to verify the server's certificate
public record UriTls(
        @Nullable Path certificates,
        @Nullable Path pskFile,
        @Nullable String username,
        @Nullable String hostname,
        boolean verifyPeer) {
    /// The parameters of a plain `nbds://HOST`.
    public static final UriTls DEFAULT = new UriTls(null, null, null, null, true);
}
