/// LUKS version 1. The disk is encrypted with a volume key, which is stored in up to eight key slots,
/// each encrypted with a password.
///
/// [LuksHeader] is the header, [LuksVolume] unlocks and creates volumes, and [LuksDevice] is the
/// decrypted disk. An encrypted qcow2 image stores the same header in its own clusters and encrypts the
/// guest's clusters with the volume's cipher.
///
/// The default is AES in XTS mode with 64-bit sector numbers. [dev.lockstep.block.crypto.CipherSpec]
/// lists the other supported ciphers.
@NullMarked
package dev.lockstep.block.luks;

import org.jspecify.annotations.NullMarked;
