package dev.lockstep.block.file;

import dev.lockstep.block.graph.Change.Opening;
import dev.lockstep.block.graph.Reopenable;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;

/// Keeps a file's identity while its node is reopened. The file may have been renamed or replaced
/// since it was opened; code that runs [#within] this object still gets the same file for the old
/// name.
public final class HeldFile implements Reopenable.Hold {
    private static final ScopedValue<Map<String, HeldFile>> HELD = ScopedValue.newInstance();

    private final String name;
    private final int fd;
    private final boolean isExclusive;

    /// @param fd a descriptor that this object owns
    /// @param isExclusive whether the file was opened within [ExclusiveDevices#claimingOnOpen], as it will be again
    HeldFile(String name, int fd, boolean isExclusive) {
        this.name = name;
        this.fd = fd;
        this.isExclusive = isExclusive;
    }

    @Override
    public Opening within(Opening opening) {
        return () -> {
            Map<String, HeldFile> all = new HashMap<>(HELD.orElse(Map.of()));
            all.put(name, this);
            return ScopedValue.where(HELD, all)
                    .call(() -> isExclusive ? ExclusiveDevices.claimingOnOpen(opening::open) : opening.open());
        };
    }

    /// Returns a path to the held file of this name, or the name itself if none is held.
    public static Path path(String name) {
        HeldFile held = HELD.orElse(Map.of()).get(name);
        return Path.of(held == null ? name : "/proc/self/fd/" + held.fd);
    }

    /// Opens the held file of this name, or the path if none is held.
    ///
    /// @return a descriptor, or a negated error number
    static int open(String name, int flags) {
        HeldFile held = HELD.orElse(Map.of()).get(name);
        if (held == null) {
            return FdSets.open(name, flags);
        }
        int fd = Posix.open(path(name).toString(), flags, 0);
        if (fd < 0) {
            // The process may lack permission to open a file that was passed in, or the held descriptor is exclusive.
            fd = FdSets.copy(held.fd, flags);
        }
        return fd < 0 && FdSets.contains(name) ? FdSets.open(name, flags) : fd;
    }

    @Override
    public void close() {
        int _ = Posix.close(fd);
    }
}
