package dev.lockstep.block;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;

/// The checksums and hashes that stored formats and protocols share.
///
/// @hidden
public final class Digests {
    private Digests() {}

    /// Returns a new SHA-256 digest.
    public static MessageDigest sha256() {
        try {
            return MessageDigest.getInstance("SHA-256");
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException("every JDK has SHA-256", e);
        }
    }
}
