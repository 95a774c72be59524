package dev.lockstep.block.crypto;

import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.util.Map;
import java.util.Set;
import org.bouncycastle.jcajce.provider.digest.RIPEMD160;
import org.bouncycastle.jcajce.provider.digest.Whirlpool;

/// The hash functions of encrypted volumes, by their Linux names. All digests are cloneable.
public final class Hashes {
    private static final String RIPEMD160_NAME = "ripemd160";
    private static final String WHIRLPOOL_NAME = "whirlpool";

    /// The JDK's names for the hashes that it provides.
    private static final Map<String, String> KNOWN = Map.of(
            "md5",
            "MD5",
            "sha1",
            "SHA-1",
            "sha224",
            "SHA-224",
            "sha256",
            "SHA-256",
            "sha384",
            "SHA-384",
            "sha512",
            "SHA-512",
            RIPEMD160_NAME,
            "",
            WHIRLPOOL_NAME,
            "");

    private Hashes() {}

    /// Returns the names of the supported hashes.
    public static Set<String> names() {
        return KNOWN.keySet();
    }

    /// Returns a new digest.
    static MessageDigest digest(String name) {
        return switch (name) {
            case RIPEMD160_NAME -> new RIPEMD160.Digest();
            case WHIRLPOOL_NAME -> new Whirlpool.Digest();
            default -> {
                try {
                    yield MessageDigest.getInstance(KNOWN.getOrDefault(name, name));
                } catch (GeneralSecurityException e) {
                    throw new IllegalArgumentException("no such hash: " + name, e);
                }
            }
        };
    }

    /// Returns a hash's input block size in bytes.
    static int blockBytes(String name) {
        return name.equals("sha384") || name.equals("sha512") ? 128 : 64;
    }
}
