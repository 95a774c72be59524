package dev.lockstep.control.ondemand;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.control.ondemand.DiskSource.Rejection;
import dev.lockstep.nbd.Exports.Peer;
import java.net.URLEncoder;
import java.util.UUID;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// Identifies the client of a private overlay. A client cannot choose a name that leads to a TLS identity's overlay.
///
/// @param identity `tls-IDENTITY`, or on request `ip-ADDRESS` or `uid-NUMBER`; otherwise empty
/// @param given the name after the export's name; otherwise empty
record ClientName(String identity, String given) {
    /// The names of the files that [#fileName] returns.
    static final Pattern FILE = Pattern.compile("(tls|name|ip|uid)-.*\\.qcow2");

    private static final Pattern GIVEN = Pattern.compile("[A-Za-z0-9._-]{1,64}");

    /// Leaves space for the suffixes within the 255 bytes of a file name.
    private static final int FILE_CHARACTERS_MAX = 200;

    /// Returns the client that asks for `EXPORT` or `EXPORT/NAME`, or null if it asks for another export. If the
    /// export's name is empty, `NAME` is enough.
    ///
    /// @param byAddress whether an address or a user identifies a client that has neither a TLS identity nor a name
    static @Nullable ClientName of(String export, String requested, Peer peer, boolean byAddress) throws Rejection {
        String tls = peer.tlsIdentity().isEmpty() ? "" : "tls-" + peer.tlsIdentity();
        if (requested.equals(export)) {
            return new ClientName(tls.isEmpty() && byAddress ? peer.origin() : tls, "");
        }
        String prefix = export.isEmpty() && !requested.startsWith("/") ? "" : export + "/";
        if (!requested.startsWith(prefix)) {
            return null;
        }
        String given = requested.substring(prefix.length());
        if (!GIVEN.matcher(given).matches()) {
            throw new Rejection("the NAME in the export '%s' must be 1 to 64 letters, digits, '.', '_' or '-'"
                    .formatted(namedExport(export)));
        }
        return new ClientName(tls, given);
    }

    /// Returns the export that a named client asks for, as messages show it.
    static String namedExport(String export) {
        return export.isEmpty() ? "NAME" : export + "/NAME";
    }

    /// Returns the remedy for a client that the server cannot identify.
    static String advice(String export) {
        return ("Connect to the export '%s' with a name that no other client uses, or, if each client has its own"
                        + " address or user, start the server with --identify-by-address")
                .formatted(namedExport(export));
    }

    boolean isAnonymous() {
        return identity.isEmpty() && given.isEmpty();
    }

    /// Returns whether the client has only a TLS identity, which several machines may have been given.
    boolean isOnlyTls() {
        return identity.startsWith("tls-") && given.isEmpty();
    }

    /// Returns a name that differs between any two clients, and contains no slash.
    String fileName() {
        // The encoding leaves no '@' in the identity.
        String name = join(URLEncoder.encode(identity, UTF_8).replace("%3D", "="));
        if (name.length() > FILE_CHARACTERS_MAX) {
            UUID digest = UUID.nameUUIDFromBytes((given.isEmpty() ? identity : "@" + name).getBytes(UTF_8));
            name = name.substring(0, FILE_CHARACTERS_MAX) + "~" + digest;
        }
        return name + ".qcow2";
    }

    @Override
    public String toString() {
        return join(identity);
    }

    private String join(String shownIdentity) {
        if (given.isEmpty()) {
            return shownIdentity;
        }
        return (shownIdentity.isEmpty() ? "name-" : shownIdentity + "@") + given;
    }
}
