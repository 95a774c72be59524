package dev.lockstep.block;

import java.io.FileInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Locale;

/// The memory budgets of the process, in bytes. They are derived from the JVM's limits, which the launcher derives
/// from the host's memory or its cgroup's. On a large host each budget has its full size.
public final class Budgets {
    private static final long KIB = 1 << 10;
    private static final long MIB = 1 << 20;

    /// The memory of the host or the cgroup, as the launcher has found it.
    private static final long HOST = Long.getLong("lockstep.memory", Long.MAX_VALUE);

    private static final long HEAP = Math.min(HOST / 4, Runtime.getRuntime().maxMemory());
    private static final long DIRECT = Math.min(HOST / 8 * 3, directLimit());

    /// The limit from which no budget is reduced: that of a host with 4 GiB, of which the kernel keeps a part.
    private static final long LARGE = 896 * MIB;

    /// The requests in flight on one NBD server. The launcher's profiles of a pair and of a cluster's host change it.
    public static final long SERVER_REQUESTS = ofDirect(Long.getLong("lockstep.requestMiB", 48) * MIB, 8);

    /// The requests in flight on one NBD connection.
    public static final long CONNECTION_REQUESTS = ofDirect(Math.min(64 * MIB, SERVER_REQUESTS / 2), 32);

    /// The copies that one quorum makes of writes, and as much again for what it reads from its children.
    public static final int QUORUM_COPIES = (int) ofDirect(16 * MIB, 16);

    /// What each NBD connection may hold when [#SERVER_REQUESTS] is used up.
    public static final int CONNECTION_RESERVE = (int) powerOfTwo(ofDirect(MIB, 1024), 128 * KIB);

    /// The NBD requests of the process that fit into neither of those budgets and cannot be executed in pieces.
    /// Two of the longest fit.
    public static final long OVERSIZED_REQUESTS = ofDirect(Math.max(65 * MIB, SERVER_REQUESTS), 4);

    /// The longest read or write that the NBD server passes to a disk. Quorums, pairs and agents copy what they get.
    public static final int REQUEST_PIECE = (int) powerOfTwo(Math.min(32 * MIB, SERVER_REQUESTS / 8), MIB);

    /// What an NBD request costs besides its buffer. On a small host that includes the scratch buffer of a format.
    public static final int REQUEST_OVERHEAD = DIRECT >= LARGE ? (int) KIB : CopyBuffers.BYTES;

    /// The step in which the NBD server's buffer arenas grow; a power of two.
    public static final int ARENA_CHUNK = (int) Math.min(16 * MIB, 4L * REQUEST_PIECE);

    /// The largest buffer of which an event loop keeps several for reuse: the reply to a read of 1 MiB.
    public static final int CACHED_BUFFER = (int) (DIRECT >= LARGE ? 1280 * KIB : CONNECTION_RESERVE / 2);

    /// The idle buffers of the [BufferPool].
    public static final long IDLE_BUFFERS = ofDirect(Math.max(32 * MIB, SERVER_REQUESTS / 2), 16);

    /// The buffers of one copy or comparison.
    public static final long COPY_BUFFERS = ofDirect(DIRECT / 2, 8);

    /// The requests of one vhost-user device.
    public static final int VHOST_REQUESTS = (int) ofDirect(32 * MIB, 16);

    /// The decompressed clusters of all qcow2 images.
    public static final int CLUSTER_CACHE = (int) ofDirect(32 * MIB, 12);

    /// The default of the L2 cache of one qcow2 image, and of all images of a backup chain.
    public static final long TABLE_CACHE = ofHeap(32 * MIB, 8);

    /// The cached tables of all images.
    public static final long ALL_TABLE_CACHES = ofHeap(256 * MIB, 8);

    /// The number of keys and list items in one command or option. Each takes several hundred bytes while it is read.
    public static final int OPTION_VALUES = (int) (ofHeap(1024 * MIB, 1) / (2 * KIB));

    /// The recent pages of the replicas' checksums, and as many unwritten ones.
    public static final long CHECKSUM_CACHE = ofHeap(32 * MIB, 16);

    /// The blocks that were read ahead from web servers.
    public static final long HTTP_CACHE = ofHeap(64 * MIB, 4);

    /// The checksums of the unflushed writes to one remote disk.
    public static final long UNFLUSHED_WRITES = ofHeap(16 * MIB, 12);

    /// The writes that an agent has queued for its hub.
    public static final long AGENT_QUEUE = ofDirect(256 * MIB, 4);

    /// The messages of one agent that a hub has queued, and those that it applies in one batch.
    public static final int HUB_QUEUE = (int) ofHeap(16 * MIB, 16);

    /// The writes of a failback that the source host has not answered.
    public static final long FAILBACK_WRITES = ofHeap(64 * MIB, 8);

    /// The default limit of a secondary's checkpoint buffers in RAM, which are outside the JVM's limits.
    public static final long RAM_CHECKPOINT_BUFFERS =
            HOST / 4 >= LARGE ? 1024 * MIB : Math.max(16 * MIB, (HOST - 128 * MIB) / 4 & -MIB);

    private Budgets() {}

    private static long ofDirect(long full, int divisor) {
        return DIRECT >= LARGE ? full : Math.min(full, DIRECT / divisor);
    }

    private static long ofHeap(long full, int divisor) {
        return Math.min(full, HEAP / divisor);
    }

    private static long powerOfTwo(long bytes, long min) {
        return Math.max(min, Long.highestOneBit(bytes));
    }

    /// Returns the JVM's limit for direct buffers. The management API would add tens of milliseconds to each start.
    private static long directLimit() {
        String options = System.getenv("JAVA_TOOL_OPTIONS") + " " + System.getenv("JDK_JAVA_OPTIONS") + " ";
        try (FileInputStream in = new FileInputStream("/proc/self/cmdline")) {
            options += new String(in.readAllBytes(), StandardCharsets.ISO_8859_1).replace('\0', ' ');
        } catch (IOException _) {
            // This is not Linux.
        }
        long limit = directLimit(options);
        return limit > 0 ? limit : Runtime.getRuntime().maxMemory();
    }

    /// Returns the last value of `-XX:MaxDirectMemorySize` in options that each end in a space, or 0.
    static long directLimit(String options) {
        String name = "-XX:MaxDirectMemorySize=";
        int at = options.lastIndexOf(name);
        if (at < 0) {
            return 0;
        }
        String value = options.substring(at + name.length()).split(" ", -1)[0].toLowerCase(Locale.ROOT);
        int unit = value.isEmpty() ? 0 : "kmgt".indexOf(value.charAt(value.length() - 1)) + 1;
        try {
            return Long.parseLong(value.substring(0, value.length() - Math.min(unit, 1))) << (10 * unit);
        } catch (NumberFormatException _) {
            return 0;
        }
    }
}
