package dev.lockstep.colo.machine;

/// The intervals of the state machine, in nanoseconds of a monotonic clock.
public final class Timing {
    private static final long MILLI = 1_000_000;

    /// The shortest interval between heartbeats, and between two [Event.Clock]s.
    public static final long TICK_NANOS = 200 * MILLI;

    /// The default heartbeat time-out.
    public static final long HEARTBEAT_TIMEOUT_NANOS = 1000 * MILLI;

    /// The heartbeat time-out that is assumed for an earlier process which has not stored its own.
    public static final long UNKNOWN_TIMEOUT_NANOS = 10_000 * MILLI;

    /// The longest interval between the heartbeats of two hosts.
    public static final long HEARTBEAT_NANOS_MAX = 1000 * MILLI;

    /// The interval at which an unanswered checkpoint, an outdate notice or a disk test is repeated.
    public static final long RETRY_NANOS = 1000 * MILLI;

    /// The interval at which a node without a role asks for its peer's record.
    public static final long PROBE_NANOS = 400 * MILLI;

    /// The time that a primary has to claim at the arbiter, after the heartbeat time-out, before the
    /// secondary claims.
    public static final long CLAIM_HEAD_START_NANOS = 1000 * MILLI;

    /// The time between the loss of a peer and the first automatic resync.
    public static final long REJOIN_NANOS = 5 * RETRY_NANOS;

    /// The interval between two sweeps of the members' write-intent bitmaps.
    public static final long SWEEP_NANOS = 10_000 * MILLI;

    /// The shortest interval between two rounds of stamps.
    public static final long STAMP_NANOS = 5_000 * MILLI;

    private Timing() {}

    /// Returns the interval between the heartbeats of two hosts, of which five fit into the time-out.
    public static long heartbeatNanos(long timeoutNanos) {
        return Math.clamp(timeoutNanos / 5, TICK_NANOS, HEARTBEAT_NANOS_MAX);
    }
}
