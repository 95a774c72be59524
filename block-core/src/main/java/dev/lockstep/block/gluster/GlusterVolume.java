package dev.lockstep.block.gluster;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.HostError;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;

/// A connection to a volume, for one file at a time.
///
/// To end one takes GlusterFS ten seconds, which nobody waits for: a thread does it later. Until
/// then whoever opens a file of the same volume takes the connection over, so that a command that
/// makes an image and then opens it connects once.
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

    /// What distinguishes connections.
    ///
    /// @param logLevel 0 to 9, as the library has them
    record Key(List<GlusterPlace.Server> servers, String name, String logFile, int logLevel) {}

    private GlusterVolume(Gfapi api, Key key, long address) {
        this.api = api;
        this.key = key;
        this.address = address;
    }

    /// Connects, which may take long.
    ///
    /// @throws BlockException with one sentence if no server can be reached, or none knows the
    ///     volume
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
                    made.endLater();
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
        // Otherwise the client caches writes to files that were opened with O_DIRECT.
        setOption(arena, "*-write-behind", "strict-O_DIRECT", "on");
        // Otherwise what a failed flush did not write is forgotten, and the next one succeeds.
        setOption(arena, "*-write-behind", "resync-failed-syncs-after-fsync", "on");
        // The volume has a level of its own, which would count from when it is connected.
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

    /// Gives the connection back. No file is open.
    void release() {
        GlusterVolume other = IDLE.put(key, this);
        if (other != null) {
            other.endLater();
        }
        later(() -> {
            LockSupport.parkNanos(IDLE_NANOS);
            if (IDLE.remove(key, this)) {
                end();
            }
        });
    }

    private void endLater() {
        later(this::end);
    }

    private static void later(Runnable work) {
        Thread.ofPlatform().daemon().name("lockstep-gluster-end").start(work);
    }

    private void end() {
        long _ = api.fini.call(address);
    }
}
