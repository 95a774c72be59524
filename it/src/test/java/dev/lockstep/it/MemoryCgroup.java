package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.UUID;

/// A new cgroup with a memory limit and no swap. Close it after its processes have ended.
public final class MemoryCgroup implements AutoCloseable {
    private static final Path ROOT = Path.of("/sys/fs/cgroup");

    private final boolean isUnified = Files.exists(ROOT.resolve("cgroup.controllers"));
    private final Path group;
    private final Path launcher;

    /// @param directory receives the script of [#launcher]
    public MemoryCgroup(Path directory, long limitBytes) throws IOException {
        String name = "lockstep-test-" + UUID.randomUUID();
        group = Files.createDirectory(parent().resolve(name));
        Files.writeString(group.resolve(isUnified ? "memory.max" : "memory.limit_in_bytes"), "" + limitBytes);
        Path swap = group.resolve(isUnified ? "memory.swap.max" : "memory.swappiness");
        if (Files.exists(swap)) {
            Files.writeString(swap, "0");
        }
        launcher = Files.writeString(
                directory.resolve(name),
                "#!/bin/sh -e\necho $$ >'%s/cgroup.procs'\nexec '%s/lockstep' \"$@\"\n"
                        .formatted(group, Lockstep.ROOT));
        Files.setPosixFilePermissions(launcher, PosixFilePermissions.fromString("rwx------"));
    }

    /// Returns the test's own cgroup, or in version 2 its nearest ancestor whose children can have a limit.
    private Path parent() throws IOException {
        String marker = isUnified ? "0::/" : ":memory:/";
        String line = Files.readAllLines(Path.of("/proc/self/cgroup")).stream()
                .filter(it -> it.contains(marker))
                .findFirst()
                .orElseThrow();
        Path own = (isUnified ? ROOT : ROOT.resolve("memory"))
                .resolve(line.substring(line.indexOf(marker) + marker.length()));
        while (isUnified
                && !own.equals(ROOT)
                && !Files.readString(own.resolve("cgroup.subtree_control")).contains("memory")) {
            own = own.resolve("..").normalize();
        }
        return own;
    }

    /// Returns a launcher that runs `lockstep` in this cgroup.
    public Path launcher() {
        return launcher;
    }

    /// Removes the cgroup, and fails if the kernel has killed one of its processes.
    @Override
    public void close() throws IOException {
        List<String> events = Files.readAllLines(group.resolve(isUnified ? "memory.events" : "memory.oom_control"));
        await().ignoreExceptions().until(() -> Files.deleteIfExists(group));
        assertTrue(events.contains("oom_kill 0"), events::toString);
    }
}
