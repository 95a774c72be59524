package dev.lockstep.block.crypto;

import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// A sector encryption scheme, with dm-crypt's names.
///
/// @param algorithm `aes`, `serpent`, `twofish` or `cast5`
/// @param mode `xts`, `cbc` or `ecb`
/// @param start the IV generator: `plain`, `plain64` or `essiv`
/// @param startHash the hash of `essiv`, or empty
public record CipherSpec(String algorithm, String mode, String start, String startHash) {
    /// The default of cryptsetup and QEMU.
    public static final CipherSpec AES_XTS = new CipherSpec("aes", "xts", "plain64", "");

    private static final Pattern MODE = Pattern.compile("(xts|cbc|ecb)(?:-(plain64|plain|essiv)(?::(\\w+))?)?");

    private static final String ESSIV = "essiv";
    private static final List<Integer> KEY_BYTES = List.of(16, 24, 32);

    /// The key sizes of each algorithm, in bytes.
    private static final Map<String, List<Integer>> KEYS = Map.of(
            "aes", KEY_BYTES,
            "serpent", KEY_BYTES,
            "twofish", KEY_BYTES,
            "cast5", List.of(16));

    /// Parses the cipher fields of a LUKS header.
    ///
    /// @param mode for example `xts-plain64` or `cbc-essiv:sha256`
    /// @return null if the scheme is not supported
    public static @Nullable CipherSpec parse(String algorithm, String mode) {
        Matcher parts = MODE.matcher(mode);
        if (!parts.matches()) {
            return null;
        }
        String start = parts.group(2) == null ? "plain64" : parts.group(2);
        String hash = parts.group(3) == null ? "" : parts.group(3);
        CipherSpec spec = new CipherSpec(algorithm, parts.group(1), start, hash);
        return spec.isPossible() ? spec : null;
    }

    /// Returns whether the combination is valid.
    public boolean isPossible() {
        boolean hashed = start.equals(ESSIV);
        return KEYS.containsKey(algorithm)
                && !(isNarrow() && (hashed || isXts()))
                && hashed == !startHash.isEmpty()
                && (!hashed
                        || (Hashes.names().contains(startHash)
                                && KEY_BYTES.contains(Hashes.digest(startHash).getDigestLength())));
    }

    /// Returns whether the cipher has 8-byte blocks.
    boolean isNarrow() {
        return algorithm.equals("cast5");
    }

    boolean isXts() {
        return mode.equals("xts");
    }

    /// Returns the mode as it is written in a header.
    public String modeText() {
        return mode + "-" + start + (startHash.isEmpty() ? "" : ":" + startHash);
    }

    /// Returns the valid key sizes in bytes. An XTS key is two concatenated keys.
    public List<Integer> keyBytes() {
        return KEYS.getOrDefault(algorithm, List.of()).stream()
                .map(bytes -> isXts() ? 2 * bytes : bytes)
                .toList();
    }

    /// Returns QEMU's name for the algorithm and key size, such as `aes-256`.
    public String label(int keyBytes) {
        return "%s-%d".formatted(algorithm, keyBytes * Byte.SIZE / (isXts() ? 2 : 1));
    }
}
