/// Cryptography for encrypted disks, built on the ciphers of the JDK and Bouncy Castle: sector
/// encryption ([SectorCipher]), key derivation ([PasswordKey]) and anti-forensic key splitting
/// ([SplitKey]).
@NullMarked
package dev.lockstep.block.crypto;

import org.jspecify.annotations.NullMarked;
