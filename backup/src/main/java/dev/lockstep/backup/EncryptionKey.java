package dev.lockstep.backup;

import dev.lockstep.block.BlockException;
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

/// The LUKS passphrase of a repository's images, from a key file.
/// @hidden
public final class EncryptionKey {
    /// A key file of this many bytes is taken to be random, so that stretching it adds nothing.
    private static final int RANDOM_BYTES_MIN = 32;

    /// The time to derive a random key's slot key. Opening a chain takes this for each image.
    private static final Duration RANDOM_KEY_EFFORT = Duration.ofMillis(10);

    private final Path file;
    private final byte[] passphrase;

    /// Reads a key file. Every byte counts, as in QEMU's `secret` object. QEMU accepts only UTF-8 passphrases, so
    /// that of a binary file is its Base64 encoding.
    public EncryptionKey(Path file) throws IOException {
        this.file = file;
        byte[] bytes = TextFile.bytes(file, TextFile.BYTES_MAX);
        String text = new String(bytes, StandardCharsets.UTF_8);
        if (text.isBlank()) {
            throw new IOException("the key file %s is empty; create a key with `openssl rand -hex 32`".formatted(file));
        }
        boolean isText = text.indexOf('\0') < 0 && Arrays.equals(bytes, text.getBytes(StandardCharsets.UTF_8));
        passphrase = isText ? bytes : Base64.getEncoder().encode(bytes);
    }

    /// Returns the key slot for a new image.
    public LuksLock slot() {
        return new LuksLock(
                ByteBuffer.wrap(passphrase),
                passphrase.length < RANDOM_BYTES_MIN ? LuksLock.EFFORT_DEFAULT : RANDOM_KEY_EFFORT);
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
            throw new IOException(
                    "the key in %s does not unlock %s. Pass the repository's key file; every byte of it counts, including line ends"
                            .formatted(file, image.description()),
                    e);
        }
    }
}
