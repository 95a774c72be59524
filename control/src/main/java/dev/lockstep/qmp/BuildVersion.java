package dev.lockstep.qmp;

import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The version of Lockstep, read from the jar's manifest.
///
/// @hidden
public final class BuildVersion {
    private static final Pattern NUMBERS = Pattern.compile("(\\d+)\\.(\\d+)\\.(\\d+).*");

    /// The version string; `0.0.0-unpackaged` for classes that are not in a jar.
    public static final String VERSION = read();

    private BuildVersion() {}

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
        String version = BuildVersion.class.getPackage().getImplementationVersion();
        return version == null ? "0.0.0-unpackaged" : version;
    }
}
