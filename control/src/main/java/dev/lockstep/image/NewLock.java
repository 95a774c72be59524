package dev.lockstep.image;

import static java.util.Objects.requireNonNullElse;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.crypto.CipherSpec;
import dev.lockstep.block.crypto.Hashes;
import dev.lockstep.block.luks.LuksKind;
import dev.lockstep.block.luks.LuksLock;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.text.ShellWords;
import java.nio.ByteBuffer;
import java.time.Duration;

/// The encryption settings of a new image.
///
/// @param secret the ID of the password's secret
/// @param lock the password and the cipher
public record NewLock(String secret, LuksLock lock) {
    private static final long EFFORT_MILLIS_MAX = 60_000;

    /// Reads the LUKS creation options.
    ///
    /// @param key the option that names the password
    /// @param objects holds the secret
    public static NewLock read(OptionReader options, String key, UserObjects objects) throws BlockException {
        LuksKind kind = kind(options);
        long millis = options.number("iter-time", 1, EFFORT_MILLIS_MAX, LuksLock.EFFORT_DEFAULT.toMillis());
        String secret = options.text(key);
        ByteBuffer password = ByteBuffer.wrap(password(options, secret, objects));
        return new NewLock(secret, new LuksLock(password, Duration.ofMillis(millis), kind));
    }

    /// Returns the password in a secret.
    static byte[] password(OptionReader options, String secret, UserObjects objects) throws BlockException {
        byte[] password = objects.findSecret(secret);
        if (password == null) {
            throw options.invalid("there is no secret '%s': add --object secret,id=%s,file=FILE"
                    .formatted(secret, ShellWords.quoted(secret)));
        }
        return password;
    }

    /// Reads the cipher options, which have QEMU's names.
    private static LuksKind kind(OptionReader options) throws BlockException {
        String cipher = requireNonNullElse(options.textOrNull("cipher-alg"), "aes-256");
        String start = requireNonNullElse(options.textOrNull("ivgen-alg"), "plain64");
        String startHash =
                requireNonNullElse(options.textOrNull("ivgen-hash-alg"), start.equals("essiv") ? "sha256" : "");
        String mode = requireNonNullElse(options.textOrNull("cipher-mode"), "xts");
        String hash = requireNonNullElse(options.textOrNull("hash-alg"), "sha256");
        CipherSpec spec = new CipherSpec(cipher.replaceAll("-.*", ""), mode, start, startHash);
        for (int keyBytes : spec.keyBytes()) {
            if (spec.label(keyBytes).equals(cipher)
                    && Hashes.names().contains(hash)
                    && spec.equals(CipherSpec.parse(spec.algorithm(), spec.modeText()))) {
                return new LuksKind(spec, keyBytes, hash);
            }
        }
        throw options.invalid(
                ("the combination of %s, %s and %s is not supported; omit these options to use the " + "defaults")
                        .formatted(cipher, spec.modeText(), hash));
    }
}
