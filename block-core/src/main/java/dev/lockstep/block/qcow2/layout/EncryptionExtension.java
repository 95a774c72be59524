package dev.lockstep.block.qcow2.layout;

/// Locates the LUKS header of an encrypted image; see "Full disk encryption header pointer" in the
/// specification.
///
/// @param offset a multiple of the cluster size
/// @param bytes the size of the header and its key material
public record EncryptionExtension(long offset, long bytes) {
    static final int BYTES = 16;
}
