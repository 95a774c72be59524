package dev.lockstep.colo.machine;

/// Settings for tests that step one machine by hand.
public final class TestSettings {
    /// The I/O time-out of a member.
    static final long IO_TIMEOUT_NANOS = 3_000_000_000L;

    private TestSettings() {}

    /// Returns the settings of `colo node` in `sync` mode with an arbiter.
    static Settings member(MemberSettings members, long heartbeatTimeoutNanos) {
        return new Settings(
                new ModeChoice(Mode.SYNC, ModeChoice.Source.EXPLICIT),
                OnPeerLoss.CONTINUE,
                /* rejoins= */ true,
                /* negotiates= */ true,
                IO_TIMEOUT_NANOS,
                heartbeatTimeoutNanos,
                Settings.Buffers.NONE,
                Checkpoints.WHEN_ASKED,
                /* arbitrated= */ true,
                /* supervised= */ false,
                members);
    }

    /// Returns the settings of a node in `colo` mode without automatic actions.
    public static Settings fixedRole(Settings.Buffers buffers) {
        return of(buffers, false, false);
    }

    /// Returns the settings of a node that chooses its role with an arbiter.
    static Settings arbitrated() {
        return of(Settings.Buffers.VOLATILE, true, true, true);
    }

    static Settings of(Settings.Buffers buffers, boolean rejoins, boolean negotiates) {
        return of(buffers, rejoins, negotiates, false);
    }

    private static Settings of(Settings.Buffers buffers, boolean rejoins, boolean negotiates, boolean arbitrated) {
        ModeChoice mode = new ModeChoice(Mode.COLO, ModeChoice.Source.INFERRED);
        return new Settings(
                mode,
                OnPeerLoss.CONTINUE,
                rejoins,
                negotiates,
                1,
                Timing.HEARTBEAT_TIMEOUT_NANOS,
                buffers,
                Checkpoints.WHEN_ASKED,
                arbitrated,
                false,
                MemberSettings.NONE);
    }
}
