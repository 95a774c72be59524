package dev.lockstep.block.file;

import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// The directories in which this process keeps records about images.
public final class StateDirectories {
    /// The directory of the packaged services.
    public static final String SYSTEM = "/var/lib/lockstep";

    private StateDirectories() {}

    /// Returns a subdirectory of each state directory that is read. The first is also written.
    public static List<Path> of(String subdirectory) {
        Map<String, String> variables = System.getenv();
        String chosen = variables.get("LOCKSTEP_STATE_DIR");
        String home = variables.getOrDefault("HOME", System.getProperty("user.home"));
        String user = variables.getOrDefault("XDG_STATE_HOME", home + "/.local/state") + "/lockstep";
        String own = variables.getOrDefault("STATE_DIRECTORY", user).split(":", 2)[0];
        Stream<String> all = chosen != null ? Stream.of(chosen) : Stream.of(own, user, SYSTEM);
        return all.distinct().map(it -> Path.of(it, subdirectory)).toList();
    }
}
