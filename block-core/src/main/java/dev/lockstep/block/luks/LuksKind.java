package dev.lockstep.block.luks;

import dev.lockstep.block.crypto.CipherSpec;

/// The cipher settings of a volume.
///
/// @param keyBytes one of the cipher's key sizes
/// @param hash the hash for key derivation
public record LuksKind(CipherSpec cipher, int keyBytes, String hash) {
    /// The default of cryptsetup and QEMU.
    public static final LuksKind USUAL = new LuksKind(CipherSpec.AES_XTS, 64, "sha256");
}
