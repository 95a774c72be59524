/// Encryption at rest with a key file.
///
/// [EncryptionKey] is the key of backups and disks. [DiskEncryption] puts one LUKS layer above all copies of a disk.
@NullMarked
package dev.lockstep.block.encryption;

import org.jspecify.annotations.NullMarked;
