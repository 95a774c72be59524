package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.open.ImageName;
import dev.lockstep.nbd.NbdUri;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// A child of a named quorum, in a form that means the same on each of its hosts.
///
/// @param host the host that has the image; empty for the export of another server
/// @param location the absolute path on that host, or the URI
public record Child(String host, String location) {
    private static final Pattern URI = Pattern.compile("(?is)nbds?(\\+\\w+)?://.*");
    private static final Pattern ON_HOST = Pattern.compile("(?s)(\\w[\\w.-]*|\\[[\\p{XDigit}:.]+]):(/(?!/).*)");

    /// Parses a path, `HOST:PATH` or an NBD URI.
    ///
    /// @param localHost the host of a plain path
    /// @throws IllegalArgumentException if the text is none of those
    public static Child parse(String text, String localHost) {
        Matcher onHost = ON_HOST.matcher(text);
        if (URI.matcher(text).matches()) {
            return new Child("", NbdUri.parse(text).format());
        } else if (onHost.matches()) {
            return new Child(
                    onHost.group(1), Path.of(onHost.group(2)).normalize().toString());
        } else if (text.isEmpty() || ImageName.hasProtocol(text)) {
            throw new IllegalArgumentException(
                    "'%s' is not a child: write a path, HOST:/ABSOLUTE/PATH or an NBD URI".formatted(text));
        }
        return new Child(localHost, Path.of(text).toAbsolutePath().normalize().toString());
    }

    public boolean isOn(String name) {
        return host.equals(name);
    }

    /// Returns the text that [#parse] reads on any host.
    @Override
    public String toString() {
        return host.isEmpty() ? location : host + ":" + location;
    }
}
