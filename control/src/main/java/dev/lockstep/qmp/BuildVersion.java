package dev.lockstep.qmp;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.IOException;
import java.io.InputStream;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The release and the commit of this build.
public final class BuildVersion {
    private static final Pattern NUMBERS = Pattern.compile("(\\d+)\\.(\\d+)\\.(\\d+).*");

    /// The name of the release that this source is or will become. It changes in the first commit after a release.
    private static final String RELEASE = "0.2.0-beta9";

    /// The file that `cli/src/build/record-commit` adds to the program's jar.
    private static final String COMMIT_RESOURCE = "/META-INF/lockstep-commit";

    /// The release and the commit, such as `0.2.0-beta9+1a2b3c4d`, followed by `.modified` if the sources differed from
    /// that commit. The libraries on their own, and a build from sources without a commit, have only the release.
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
        try (InputStream commit = BuildVersion.class.getResourceAsStream(COMMIT_RESOURCE)) {
            return commit == null ? RELEASE : RELEASE + "+" + new String(commit.readAllBytes(), US_ASCII).strip();
        } catch (IOException _) {
            return RELEASE;
        }
    }
}
