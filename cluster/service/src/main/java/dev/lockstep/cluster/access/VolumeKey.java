package dev.lockstep.cluster.access;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.Digests;
import dev.lockstep.block.crypto.CipherSpec;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksVolume;
import java.io.IOException;
import java.nio.file.Path;
import java.util.HexFormat;
import org.jspecify.annotations.Nullable;

/// The LUKS volume key of an encrypted volume and its clones. It never enters the catalog, a pool or a log.
///
/// The hosts keep this key, and not the operator's passphrase, so they serve a volume without reading its header.
///
/// @param hex the 512 bits in hexadecimal, which are also the content of its file
public record VolumeKey(String hex) {
    private static final int ID_DIGITS = 32;

    public VolumeKey {
        if (!isKey(hex)) {
            throw new IllegalArgumentException("a volume key must have 128 hexadecimal digits");
        }
    }

    public static boolean isKey(String text) {
        return text.matches("[0-9a-f]{128}");
    }

    /// Returns the key in the LUKS header of a stored disk, and fails if the passphrase is wrong.
    public static VolumeKey unlock(Gate stored, EncryptionKey passphrase) throws IOException {
        LuksVolume volume = LuksVolume.unlock(stored, 0, passphrase.text().getBytes(UTF_8));
        byte[] key = new byte[volume.key().remaining()];
        volume.key().get(0, key);
        return new VolumeKey(HexFormat.of().formatHex(key));
    }

    /// Returns the fingerprint by which the catalog and backups name the key.
    public String id() {
        return HexFormat.of()
                .formatHex(Digests.sha256().digest(hex.getBytes(US_ASCII)))
                .substring(0, ID_DIGITS);
    }

    public SectorCipher cipher() {
        return new SectorCipher(CipherSpec.AES_XTS, HexFormat.of().parseHex(hex));
    }

    /// Stores the key durably, in a file that has its ID as the name.
    ///
    /// @param group the group that may read it; null for none
    public void write(Path directory, @Nullable String group) throws IOException {
        new SetupFiles().writeSecret(directory.resolve(id()), hex, group);
    }

    @Override
    public String toString() {
        return id();
    }
}
