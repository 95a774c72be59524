package dev.lockstep.block.gluster;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.HostError;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;

/// A connection to a GlusterFS volume, used by one file at a time.
///
/// `glfs_fini` takes ten seconds, so a background thread calls it after a short idle period. Until
/// then the connection can be reused: a command that creates an image and then opens it connects
/// once.
final class GlusterVolume {
    private static final Map<Key, GlusterVolume> IDLE = new ConcurrentHashMap<>();
    private static final long IDLE_NANOS = 2_000_000_000;

    /// The volume option's nearest value for each numeric log level.
    private static final List<String> LOG_LEVELS =
            List.of("NONE", "NONE", "NONE", "CRITICAL", "ERROR", "WARNING", "WARNING", "INFO", "DEBUG", "TRACE");

    final Gfapi api;

    /// A `glfs_t *`.
    final long address;

    private final Key key;

    /// The settings that a connection must match to be reused.
    ///
    /// @param logLevel the library's log level, 0 to 9
    /// @param cachesWrites whether the client may acknowledge a write before a brick has it
    record Key(List<GlusterPlace.Server> servers, String name, String logFile, int logLevel, boolean cachesWrites) {}

    private GlusterVolume(Gfapi api, Key key, long address) {
        this.api = api;
        this.key = key;
        this.address = address;
    }

    /// Connects, or reuses an idle connection. Blocks.
    ///
    /// @throws BlockException if no server is reachable or knows the volume
    static GlusterVolume connect(Key key) throws BlockException {
        GlusterVolume idle = IDLE.remove(key);
        if (idle != null) {
            return idle;
        }
        Gfapi api = Gfapi.load();
        try (Arena arena = Arena.ofConfined()) {
            long name = Libc.text(arena, key.name());
            GlusterVolume made = new GlusterVolume(api, key, checked(key, api.create.call(name)));
            boolean done = false;
            try {
                made.connect(arena);
                done = true;
                return made;
            } finally {
                if (!done) {
                    made.closeInBackground();
                }
            }
        }
    }

    private void connect(Arena arena) throws BlockException {
        for (GlusterPlace.Server server : key.servers()) {
            long _ = checked(
                    key,
                    api.addServer.call(
                            address,
                            Libc.text(arena, server.transport()),
                            Libc.text(arena, server.host()),
                            server.port()));
        }
        long logging = api.setLogging.call(address, Libc.text(arena, key.logFile()), key.logLevel());
        if (logging < 0) {
            HostError error = new HostError((int) -logging);
            throw new BlockException(
                    error.kind(),
                    "cannot open the GlusterFS log file %s: %s; choose another 'logfile'"
                            .formatted(key.logFile(), error.text()));
        }
        // Otherwise opening is deferred, and succeeds for writing even on a read-only volume.
        setOption(arena, "*-open-behind", "pass-through", "on");
        // The cache acknowledges writes that a full brick then rejects.
        setOption(arena, "*-write-behind", "pass-through", key.cachesWrites() ? "off" : "on");
        // Otherwise the write-behind cache drops the data of a failed flush.
        setOption(arena, "*-write-behind", "resync-failed-syncs-after-fsync", "on");
        // Otherwise the volume's own log level applies once it is connected.
        setOption(arena, key.name(), "log-level", LOG_LEVELS.get(key.logLevel()));
        long _ = checked(key, api.init.call(address));
    }

    private void setOption(Arena arena, String translator, String option, String value) throws BlockException {
        long _ = checked(
                key,
                api.setOption.call(
                        address, Libc.text(arena, translator), Libc.text(arena, option), Libc.text(arena, value)));
    }

    private static long checked(Key key, long result) throws BlockException {
        if (result < 0) {
            HostError error = new HostError((int) -result);
            throw new BlockException(
                    error.kind(),
                    ("cannot connect to the GlusterFS volume '%s' at %s: %s; check that the server is running "
                                    + "and that 'gluster volume info' shows the volume as started")
                            .formatted(key.name(), key.servers().getFirst().text(), error.text()));
        }
        return result;
    }

    /// Returns whether the volume is dispersed (erasure coded), according to the client's volfile.
    boolean isDispersed() {
        return volfile().contains("type cluster/disperse");
    }

    /// Returns the lines of the client's volfile that name the hosts and directories of the bricks.
    List<String> bricks() {
        return volfile().lines().filter(line -> line.contains("option remote-")).toList();
    }

    private String volfile() {
        try (Arena arena = Arena.ofConfined()) {
            // The library copies as many bytes as are requested, even past the end of its text.
            long bytes = -api.getVolfile.call(address, 0, 0);
            MemorySegment volfile = arena.allocate(bytes + 1);
            return api.getVolfile.call(address, volfile.address(), bytes) > 0 ? volfile.getString(0) : "";
        }
    }

    /// Makes the connection available for reuse. Its file must be closed.
    void release() {
        GlusterVolume other = IDLE.put(key, this);
        if (other != null) {
            other.closeInBackground();
        }
        inBackground(() -> {
            LockSupport.parkNanos(IDLE_NANOS);
            if (IDLE.remove(key, this)) {
                close();
            }
        });
    }

    private void closeInBackground() {
        inBackground(this::close);
    }

    private static void inBackground(Runnable work) {
        Thread.ofPlatform().daemon().name("lockstep-gluster-close").start(work);
    }

    private void close() {
        long _ = api.fini.call(address);
    }
}
