package dev.lockstep.repagent;

import dev.lockstep.block.Digests;
import dev.lockstep.block.Units;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.UUID;
import java.util.regex.Pattern;

/// The constants of the protocol between agent and hub. All integers on the wire are little-endian.
public final class Protocol {
    /// The protocol version, which must be the same on both ends.
    public static final int VERSION = 1;

    /// The hub's default TCP port for agents.
    public static final int PORT = 10810;

    /// The unit of offsets and lengths.
    public static final int SECTOR_BYTES = Units.SECTOR_BYTES;

    /// The maximum data length of a message, and the maximum amount of unanswered read requests.
    public static final int DATA_BYTES_MAX = 32 << 20;

    /// The maximum number of ranges in one [Message.StaleRes].
    public static final int RANGES_MAX = 65536;

    /// The maximum number of clusters in one [Message.HashReq].
    public static final int HASHES_MAX = 65536;

    /// The granularity of stale ranges and of hashes.
    public static final int CLUSTER_BYTES = 64 << 10;

    /// How many leading bytes of a cluster's SHA-256 are compared.
    public static final int HASH_BYTES = 16;

    /// The maximum interval between an agent's [Message.Point]s, and between a hub's [Message.Ack]s.
    public static final Duration HEARTBEAT = Duration.ofSeconds(1);

    /// The greatest age of a protected machine's newest recovery point, unless the hub sets another.
    public static final Duration DEFAULT_MAX_LAG = Duration.ofSeconds(10);

    /// The time without any message after which either end closes the connection.
    public static final Duration SILENCE_MAX = Duration.ofSeconds(30);

    /// Follows the machine's name in the hub's refusal of an agent whose machine runs on the hub. Peers without
    /// refusal codes match it.
    public static final String RECOVERED = " was recovered at the hub";

    /// The generation that an agent reports while its disks are the target of an unfinished failback.
    public static final UUID RETURNING = new UUID(0, 1);

    /// The valid names of machines, volumes and recovery points.
    public static final Pattern NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,63}");

    /// `REPA`.
    static final int MAGIC = 0x41504552;

    /// The header: magic, message number, command length and data length.
    static final int HEADER_BYTES = 4 * Integer.BYTES;

    /// The maximum length of a command. Fields that a later version appends are skipped.
    static final int COMMAND_BYTES_MAX = 4096;

    static final int PROTECTED_WRITE = 2;
    static final int REPORT_VM_VOLUMES = 3;
    static final int START_PROTECT = 4;
    static final int REMOTE_IO_REQ = 5;
    static final int REMOTE_IO_RES = 6;
    static final int AGENT_SHUTDOWN = 7;
    static final int HELLO = 64;
    static final int WELCOME = 65;
    static final int REFUSED = 66;
    static final int POINT = 67;
    static final int ACK = 68;
    static final int STALE_REQ = 69;
    static final int STALE_RES = 70;
    static final int HASH_REQ = 71;
    static final int HASH_RES = 72;
    static final int MARK = 73;
    static final int HANDOVER = 74;
    static final int HISTORY_REQ = 75;
    static final int HISTORY_RES = 76;

    /// The most unanswered writes of a failback.
    public static final int FAILBACK_WRITES_MAX = 1024;

    /// The status of a write that has failed for lack of space: Linux's `ENOSPC`.
    public static final int ENOSPC = 28;

    private Protocol() {}

    /// Returns a new digest for hashing clusters.
    public static MessageDigest sha256() {
        return Digests.sha256();
    }
}
