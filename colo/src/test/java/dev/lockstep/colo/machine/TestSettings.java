package dev.lockstep.colo.machine;

/// Settings for tests that step one machine by hand.
public final class TestSettings {
    private TestSettings() {}

    /// Returns the settings of a node in `colo` mode without automatic actions.
    public static Settings fixedRole(Settings.Buffers buffers) {
        return of(buffers, false, false);
    }

    static Settings of(Settings.Buffers buffers, boolean rejoins, boolean negotiates) {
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
                false,
                false);
    }
}
