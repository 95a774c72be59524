package dev.lockstep.colo;

import dev.lockstep.qmp.QmpServer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.NullMarked;

/// The version of Lockstep, read from the jar's manifest.
@NullMarked
public final class Release {
    private static final Pattern NUMBERS = Pattern.compile("(\\d+)\\.(\\d+)\\.(\\d+).*");

    /// The version string; `0.0.0-unpackaged` for classes that are not in a jar.
    public static final String VERSION = read();

    private Release() {}

    /// Returns the version as the QMP monitor reports it.
    public static QmpServer.Version qmpVersion() {
        Matcher matcher = NUMBERS.matcher(VERSION);
        return matcher.matches()
                ? new QmpServer.Version(
                        Integer.parseInt(matcher.group(1)),
                        Integer.parseInt(matcher.group(2)),
                        Integer.parseInt(matcher.group(3)))
                : new QmpServer.Version(0, 0, 0);
    }

    private static String read() {
        String version = Release.class.getPackage().getImplementationVersion();
        return version == null ? "0.0.0-unpackaged" : version;
    }
}
