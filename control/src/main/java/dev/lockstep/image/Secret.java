package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.function.Function;
import javax.crypto.Cipher;
import javax.crypto.spec.IvParameterSpec;
import javax.crypto.spec.SecretKeySpec;

/// A password defined by `--object secret,id=ID,...`. It comes from `data` or `file`, is
/// Base64-encoded if `format=base64`, and is encrypted with AES-256-CBC if `keyid` names the secret
/// that holds the key. `iv` is then the initialization vector in Base64.
final class Secret {
    /// The limit of cryptsetup for key files.
    private static final int FILE_BYTES_MAX = 8 << 20;

    private final byte[] bytes;

    private Secret(byte[] bytes) {
        this.bytes = bytes;
    }

    /// The encoding of the data.
    private enum Format {
        RAW,
        BASE64
    }

    /// Reads a definition and the file that it may name.
    ///
    /// @param others looks up the secrets that are already defined
    static Secret read(OptionReader options, Function<String, Secret> others) throws BlockException {
        String data = options.textOrNull("data");
        String file = options.textOrNull("file");
        if ((data == null) == (file == null)) {
            throw options.invalid("a secret needs exactly one of data=TEXT and file=FILE");
        }
        Format format = options.choice("format", Format.class, Format.RAW);
        String key = options.textOrNull("keyid");
        String iv = options.textOrNull("iv");
        if ((key == null) != (iv == null)) {
            throw options.invalid("keyid and iv must be given together");
        }
        // A raw secret is binary: a byte order mark or a final newline is part of it, as in QEMU.
        byte[] written = data == null ? contents(String.valueOf(file), options) : data.getBytes(StandardCharsets.UTF_8);
        byte[] bytes = format == Format.RAW ? written : base64(written, options);
        return new Secret(key == null ? bytes : decrypted(bytes, others.apply(key), String.valueOf(iv), options));
    }

    /// The password.
    byte[] bytes() {
        return bytes.clone();
    }

    /// The password as text.
    String text() {
        return new String(bytes, StandardCharsets.UTF_8);
    }

    private static byte[] contents(String file, OptionReader options) throws BlockException {
        try {
            return TextFile.bytes(Path.of(file), FILE_BYTES_MAX);
        } catch (IOException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
    }

    private static byte[] base64(byte[] text, OptionReader options) throws BlockException {
        try {
            return TextFile.base64(TextFile.decode("the secret", text).lenientText());
        } catch (IOException | IllegalArgumentException e) {
            throw options.invalid("it is not valid Base64: " + e.getMessage());
        }
    }

    private static byte[] decrypted(byte[] bytes, Secret key, String iv, OptionReader options) throws BlockException {
        try {
            Cipher cipher = Cipher.getInstance("AES/CBC/PKCS5Padding");
            cipher.init(
                    Cipher.DECRYPT_MODE,
                    new SecretKeySpec(key.bytes, "AES"),
                    new IvParameterSpec(base64(iv.getBytes(StandardCharsets.UTF_8), options)));
            return cipher.doFinal(bytes);
        } catch (GeneralSecurityException e) {
            throw options.invalid("it cannot be decrypted: " + e.getMessage());
        }
    }
}
