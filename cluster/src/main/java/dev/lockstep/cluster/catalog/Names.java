package dev.lockstep.cluster.catalog;

import java.util.HexFormat;
import java.util.UUID;
import java.util.regex.Pattern;

/// The rules for names that users choose. A valid name is safe in a path, an etcd key and a URI.
///
/// @hidden
public final class Names {
    private static final Pattern VOLUME = Pattern.compile("[A-Za-z][A-Za-z0-9._-]{0,30}");
    private static final Pattern LABEL = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,62}");
    private static final int SHOWN_CHARS_MAX = 80;

    private Names() {}

    /// Rejects an invalid volume name with an [IllegalArgumentException].
    public static void checkVolume(String name) {
        if (!VOLUME.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "the volume name %s must be 1 to 31 letters, digits, '.', '_' and '-', starting with a letter"
                            .formatted(quote(name)));
        }
    }

    /// Rejects an invalid host name, zone or ID with an [IllegalArgumentException].
    ///
    /// @param kind what the name is, for the message
    public static void checkLabel(String kind, String name) {
        if (!LABEL.matcher(name).matches()) {
            throw new IllegalArgumentException(
                    "the %s %s must be 1 to 63 letters, digits, '.', '_' and '-', starting with a letter or a digit"
                            .formatted(kind, quote(name)));
        }
    }

    /// Quotes unchecked text for a message, without control characters and with a limited length.
    public static String quote(String text) {
        String shown = text.length() > SHOWN_CHARS_MAX ? text.substring(0, SHOWN_CHARS_MAX) + "..." : text;
        return "'" + shown.replaceAll("\\p{C}", "?") + "'";
    }

    /// Returns a random ID of 16 hexadecimal digits.
    public static String randomId() {
        UUID random = UUID.randomUUID();
        return HexFormat.of().toHexDigits(random.getMostSignificantBits() ^ random.getLeastSignificantBits());
    }
}
