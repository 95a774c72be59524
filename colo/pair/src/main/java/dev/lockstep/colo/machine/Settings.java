package dev.lockstep.colo.machine;

/// The configuration of a node, fixed for the life of its process.
///
/// @param rejoins whether the node, as primary, reconnects and resynchronises a lost peer automatically
/// @param negotiates whether the node chooses its role itself and can change it without a restart (`colo node`)
/// @param ioTimeoutNanos how long a request may stay unanswered by a peer that is alive
/// @param heartbeatTimeoutNanos how long the peer may be silent before it counts as lost
/// @param arbitrated whether an arbiter decides which node continues without the other
/// @param supervised whether a supervisor runs the pair's virtual machine (`lockstep vm`)
public record Settings(
        ModeChoice mode,
        OnPeerLoss onPeerLoss,
        boolean rejoins,
        boolean negotiates,
        long ioTimeoutNanos,
        long heartbeatTimeoutNanos,
        Buffers buffers,
        Checkpoints checkpoints,
        boolean arbitrated,
        boolean supervised,
        MemberSettings members) {
    /// Returns what a primary in a mode does when it loses its secondary.
    public OnPeerLoss onPeerLoss(Mode current) {
        return onPeerLoss == OnPeerLoss.WAIT && !reliesOnPeer(current) ? OnPeerLoss.CONTINUE : onPeerLoss;
    }

    /// Whether, in a mode, only the secondary's own state keeps a failover from losing acknowledged writes. An arbiter
    /// would prevent that too, and a failover of `colo` mode drops writes by design.
    public boolean reliesOnPeer(Mode current) {
        return !arbitrated && current != Mode.COLO;
    }

    /// Returns the configured value for [Membership#minReplicas]; 0 if there is none.
    public int minReplicas() {
        return onPeerLoss == OnPeerLoss.STOP ? Membership.ALL : members.minReplicas();
    }

    /// Returns the interval of heartbeats, and the unit of a member's retries. A longer time-out makes both rarer.
    public long heartbeatNanos() {
        return Timing.heartbeatNanos(heartbeatTimeoutNanos);
    }

    /// The checkpoint buffers that the node has as a secondary.
    public enum Buffers {
        /// There are none.
        NONE,
        /// They are lost when the process ends.
        VOLATILE,
        /// They survive a restart and a power cut.
        DURABLE
    }

    /// Whether a restart loses the checkpoint.
    public boolean volatileBuffers() {
        return buffers != Buffers.DURABLE;
    }

    /// Whether writes wait for a peer that is reconnected automatically. They then need the peer during
    /// its resync too; otherwise a peer that returns and fails again would release them.
    public boolean waitsForPeer() {
        return rejoins && onPeerLoss == OnPeerLoss.STOP;
    }
}
