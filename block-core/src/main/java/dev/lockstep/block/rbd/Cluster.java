package dev.lockstep.block.rbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.HostError;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.util.Map;

/// A connection to a Ceph cluster and one of its pools.
///
/// @param address a `rados_t`
/// @param pool a `rados_ioctx_t`
record Cluster(Librbd api, long address, long pool) {
    /// Connects. Blocks.
    ///
    /// @throws BlockException if the cluster or the pool cannot be used
    static Cluster connect(RbdPlace place) throws BlockException {
        Librbd api = Librbd.load();
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment made = arena.allocate(Long.BYTES, Long.BYTES);
            String user = place.user();
            long _ = checked(
                    place,
                    "cannot use the user '%s'".formatted(user),
                    api.call("rados_create", made.address(), user == null ? 0 : Libc.text(arena, user)));
            long address = Librbd.valueAt(made);
            boolean done = false;
            try {
                configure(api, arena, address, place);
                long _ = checked(
                        place,
                        "cannot connect to the cluster; check that 'ceph -s' works with the same user and "
                                + "configuration file",
                        api.call("rados_connect", address));
                long _ = checked(
                        place,
                        "cannot use the pool '%s'".formatted(place.pool()),
                        api.call("rados_ioctx_create", address, Libc.text(arena, place.pool()), made.address()));
                long pool = Librbd.valueAt(made);
                long _ = api.call("rados_ioctx_set_namespace", pool, Libc.text(arena, place.namespace()));
                done = true;
                return new Cluster(api, address, pool);
            } finally {
                if (!done) {
                    long _ = api.call("rados_shutdown", address);
                }
            }
        }
    }

    private static void configure(Librbd api, Arena arena, long address, RbdPlace place) throws BlockException {
        String conf = place.conf();
        long read = api.call("rados_conf_read_file", address, conf == null ? 0 : Libc.text(arena, conf));
        if (conf != null) {
            long _ = checked(place, "cannot read the configuration file " + conf, read);
        }
        for (Map.Entry<String, String> setting : place.settings().entrySet()) {
            long _ = checked(
                    place,
                    "Ceph rejects the option '%s=%s'"
                            .formatted(setting.getKey(), setting.getKey().equals("key") ? "..." : setting.getValue()),
                    api.call(
                            "rados_conf_set",
                            address,
                            Libc.text(arena, setting.getKey()),
                            Libc.text(arena, setting.getValue())));
        }
    }

    static long checked(RbdPlace place, String problem, long result) throws BlockException {
        if (result < 0) {
            HostError error = new HostError((int) -result);
            throw new BlockException(error.kind(), "%s: %s: %s".formatted(place.text(), problem, error.text()));
        }
        return result;
    }

    /// Disconnects. All images must be closed.
    void close() throws BlockException {
        long _ = api.call("rados_ioctx_destroy", pool);
        long _ = api.call("rados_shutdown", address);
    }
}
