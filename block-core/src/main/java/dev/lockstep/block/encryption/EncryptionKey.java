package dev.lockstep.block.encryption;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.crypto.PasswordKey;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksLock;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.layout.EncryptionExtension;
import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Base64;
import java.util.HexFormat;
import java.util.stream.Stream;

/// The LUKS passphrase of a disk or of a repository's images, from a key file.
public final class EncryptionKey {
    /// The [#id] of every key that may have been typed. A hash would allow quick guesses at such a key.
    public static final String PASSWORD_ID = "password";

    /// The time to derive a random key's slot key. Opening a chain takes this for each image.
    private static final Duration RANDOM_KEY_EFFORT = Duration.ofMillis(10);

    private final String origin;
    private final byte[] passphrase;
    private final boolean random;

    /// Reads a key file.
    public EncryptionKey(Path file) throws IOException {
        this(TextFile.bytes(file, TextFile.BYTES_MAX), file.toString());
    }

    /// Takes the contents of a key file. Every byte counts, as in QEMU's `secret` object. QEMU accepts only UTF-8
    /// passphrases, so that of a binary file is its Base64 encoding.
    ///
    /// @param origin names the file in messages
    public EncryptionKey(byte[] bytes, String origin) throws IOException {
        this.origin = origin;
        String text = new String(bytes, StandardCharsets.UTF_8);
        if (text.isBlank()) {
            throw new IOException(
                    "the key file %s is empty; create a key with `openssl rand -hex 32`".formatted(origin));
        }
        boolean isText = text.indexOf('\0') < 0 && Arrays.equals(bytes, text.getBytes(StandardCharsets.UTF_8));
        passphrase = isText ? bytes.clone() : Base64.getEncoder().encode(bytes);
        random = looksRandom(bytes);
    }

    /// Returns whether a key looks like a generator's output of at least 128 bits in hexadecimal, or of 256 bits in
    /// Base64 or binary. Stretching such a key adds nothing. Any other may have been typed.
    public static boolean looksRandom(byte[] bytes) {
        String key = new String(bytes, StandardCharsets.ISO_8859_1).replaceAll("[\r\n]", "");
        long distinct = key.chars().distinct().count();
        if (key.matches("\\p{XDigit}*")) {
            return key.length() >= 32 && distinct >= 12;
        }
        if (key.matches("[\\w+/-]*=*")) {
            // Words are mostly in one case.
            return key.length() >= 43
                    && distinct >= 24
                    && Stream.of("[A-Z]", "[a-z]")
                            .allMatch(letters -> key.replaceAll(letters, "").length() <= key.length() * 3 / 4);
        }
        return bytes.length >= 32
                && distinct >= 24
                && key.chars().filter(c -> c >= 0x80).count() >= 8
                && key.chars().anyMatch(c -> c > 0 && c < ' ' && c != '\t')
                && key.chars().filter(c -> c == 0).count() <= 2 + bytes.length / 64;
    }

    /// The key is wrong, or the image's key slot is damaged.
    public static final class RejectedException extends IOException {
        private static final long serialVersionUID = 1;

        RejectedException(String message, Throwable cause) {
            super(message, cause);
        }
    }

    /// Returns the key slot for a new image.
    public LuksLock slot() {
        return new LuksLock(ByteBuffer.wrap(passphrase), random ? RANDOM_KEY_EFFORT : LuksLock.EFFORT_DEFAULT);
    }

    /// Returns a word that differs between random keys, and does not reveal them.
    public String id() {
        byte[] hash = PasswordKey.derive("sha256", passphrase, StandardCharsets.US_ASCII.encode("key ID"), 1, 4);
        return looksRandom(passphrase) ? HexFormat.of().formatHex(hash) : PASSWORD_ID;
    }

    /// Returns the contents of a key file that holds this key.
    public String text() {
        return new String(passphrase, StandardCharsets.UTF_8);
    }

    /// Returns the cipher of the LUKS volume on a disk.
    SectorCipher unlockDisk(Gate stored, String name) throws BlockException {
        try {
            return LuksVolume.unlock(stored, 0, passphrase).cipher();
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.DENIED) {
                throw e;
            }
            throw new BlockException(
                    e.kind(),
                    "cannot unlock %s: the key in %s is wrong. Use the disk's key file; every byte counts, including line ends"
                            .formatted(name, origin),
                    e);
        }
    }

    /// Returns the options that open the encrypted qcow2 image in a file.
    public Qcow2Options unlock(Gate image) throws IOException {
        EncryptionExtension luks = Qcow2Device.header(image).encryption();
        if (luks == null) {
            throw new IOException(
                    "%s is not encrypted, although the manifest lists it as encrypted".formatted(image.description()));
        }
        try {
            return Qcow2Options.DEFAULTS.with(
                    LuksVolume.unlock(image, luks.offset(), passphrase).cipher());
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.DENIED) {
                throw e;
            }
            throw new RejectedException(
                    "the key in %s does not unlock %s. Pass the repository's key file; every byte of it counts, including line ends"
                            .formatted(origin, image.description()),
                    e);
        }
    }
}
