package dev.lockstep.cluster.catalog;

import dev.lockstep.block.text.ControlCharacters;
import dev.lockstep.runtime.HostRuntime;
import java.util.HexFormat;
import java.util.regex.Pattern;

/// The rules for names that users choose. A valid name is safe in a path, an etcd key and a URI.
public final class Names {
    /// The length of the longest name of a volume, a snapshot or a zone.
    public static final int LABEL_CHARS_MAX = 63;

    /// The limit of DNS for a fully qualified name.
    private static final int HOST_CHARS_MAX = 253;

    private static final Pattern NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]*");

    private static final int SHOWN_CHARS_MAX = HOST_CHARS_MAX;

    private Names() {}

    /// Rejects an invalid volume name with an [IllegalArgumentException].
    public static void checkVolume(String name) {
        checkLabel("volume name", name);
    }

    /// Rejects an invalid host name with an [IllegalArgumentException].
    public static void checkHost(String name) {
        check("host name", name, HOST_CHARS_MAX);
    }

    /// Rejects an invalid snapshot name, zone or ID with an [IllegalArgumentException].
    ///
    /// @param kind what the name is, for the message
    public static void checkLabel(String kind, String name) {
        check(kind, name, LABEL_CHARS_MAX);
    }

    private static void check(String kind, String name, int charsMax) {
        if (name.length() > charsMax || !NAME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "the %s %s must be 1 to %d letters, digits, '.', '_' and '-', starting with a letter or a digit"
                            .formatted(kind, quote(name), charsMax));
        }
    }

    /// Returns a derived name that fits into a length. The end of a longer one is replaced by a hash of the
    /// whole, so that names with the same beginning stay different.
    public static String shorten(String name, int charsMax) {
        if (name.length() <= charsMax) {
            return name;
        }
        String hash = "-" + HexFormat.of().toHexDigits(name.hashCode());
        return name.substring(0, charsMax - hash.length()) + hash;
    }

    /// Quotes unchecked text for a message, without control characters and with a limited length.
    public static String quote(String text) {
        String shown = text.length() > SHOWN_CHARS_MAX ? text.substring(0, SHOWN_CHARS_MAX) + "..." : text;
        return "'" + ControlCharacters.escape(shown) + "'";
    }

    /// Returns a random ID of 16 hexadecimal digits.
    public static String randomId() {
        return HexFormat.of().toHexDigits(HostRuntime.CURRENT.random().nextLong());
    }
}
