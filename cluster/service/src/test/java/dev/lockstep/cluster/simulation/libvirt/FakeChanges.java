package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.function.BooleanSupplier;

/// A connection that follows a domain. It notices a change late, unless a check makes it look.
final class FakeChanges implements Libvirt.Changes {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(50);

    private final FakeDaemon daemon;
    private final FakeDomain domain;
    private final BooleanSupplier answers;
    private int definitionChanges = -1;
    private int firmwareChanges = -1;
    private int checks;

    /// @param answers whether the helper is running
    FakeChanges(FakeDaemon daemon, FakeDomain domain, BooleanSupplier answers) {
        this.daemon = daemon;
        this.domain = domain;
        this.answers = answers;
    }

    private boolean isDue() {
        return !answers.getAsBoolean()
                || checks > 0
                || definitionChanges != domain.definitionChanges
                || firmwareChanges != domain.firmwareChanges;
    }

    @Override
    public Report next() throws IOException, InterruptedException {
        while (!isDue()) {
            boolean _ = daemon.changed.await(this::isDue, Time.UNLIMITED);
            boolean _ = daemon.changed.await(() -> checks > 0, POLL_INTERVAL);
        }
        FakeDaemon.require(answers.getAsBoolean(), "the helper has closed the connection");
        if (definitionChanges != domain.definitionChanges) {
            definitionChanges = domain.definitionChanges;
            return Report.DEFINITION;
        }
        if (firmwareChanges != domain.firmwareChanges) {
            firmwareChanges = domain.firmwareChanges;
            return Report.FIRMWARE;
        }
        checks--;
        return Report.CHECKED;
    }

    @Override
    public void check() {
        checks++;
        daemon.changed.signal();
    }

    @Override
    public void close() {}
}
