package dev.lockstep.repagent;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.UUID;
import java.util.regex.Pattern;

/// Every number of the protocol. All integers on the wire are little-endian.
public final class Protocol {
    /// What both sides must speak.
    public static final int VERSION = 1;

    /// Where a hub listens.
    public static final int PORT = 10810;

    /// The unit of offsets and lengths.
    public static final int SECTOR_BYTES = 512;

    /// The most bytes that follow a command, and the most that a hub asks to read before answers.
    public static final int DATA_BYTES_MAX = 32 << 20;

    /// The most ranges in one [Message.StaleRes].
    public static final int RANGES_MAX = 65536;

    /// The most clusters that one [Message.HashReq] compares.
    public static final int HASHES_MAX = 65536;

    /// How exactly it is known what is stale.
    public static final int CLUSTER_BYTES = 64 << 10;

    /// The first bytes of a cluster's SHA-256 that are compared.
    public static final int HASH_BYTES = 16;

    /// How often an agent sends a [Message.Point] and a hub a [Message.Ack] at least.
    public static final Duration HEARTBEAT = Duration.ofSeconds(1);

    /// After this long without any message a side closes the connection.
    public static final Duration SILENCE_MAX = Duration.ofSeconds(30);

    /// The generation that an agent says whose disks are being brought up to date by a hub.
    public static final UUID RETURNING = new UUID(0, 1);

    /// What a machine and a volume may be called.
    public static final Pattern NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,63}");

    /// `REPA`.
    static final int MAGIC = 0x41504552;

    /// Magic, command, size of the command, size of the data.
    static final int HEADER_BYTES = 4 * Integer.BYTES;

    /// The most bytes of a command; those that a later version appends to it are skipped.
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

    private Protocol() {}

    /// What clusters are hashed with.
    public static MessageDigest sha256() {
        try {
            return MessageDigest.getInstance("SHA-256");
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException("every JDK has SHA-256", e);
        }
    }
}
