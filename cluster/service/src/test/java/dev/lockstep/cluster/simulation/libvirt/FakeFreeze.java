package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.snapshot.Frozen;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.time.Duration;

/// A freeze as the helper keeps it, which also ends with the caller's process and after a time limit.
final class FakeFreeze implements Frozen {
    private static final Duration AGENT_TIMEOUT = Duration.ofSeconds(60);
    private static final Duration LIMIT = Duration.ofSeconds(20);

    private final FakeInstance instance;
    private boolean ended;

    private FakeFreeze(FakeInstance instance) {
        this.instance = instance;
    }

    static FakeFreeze begin(FakeInstance instance) throws IOException {
        FakeFreeze freeze = new FakeFreeze(instance);
        Simulator.current().running().onKill(freeze::close);
        try {
            instance.freeze(AGENT_TIMEOUT);
        } catch (IOException e) {
            freeze.close();
            throw e;
        } catch (InterruptedException _) {
            freeze.close();
            Thread.currentThread().interrupt();
            throw new InterruptedIOException("the freeze was interrupted");
        }
        Simulator.Timer _ = Simulator.current().after(LIMIT, freeze::close);
        return freeze;
    }

    @Override
    public void thaw() throws IOException {
        if (ended) {
            throw new IOException("the guest was frozen for too long, and has been thawed");
        }
        close();
        if (!instance.state().isActive()) {
            throw new IOException("the guest is not thawed yet (domain is not running); its host keeps trying");
        }
    }

    @Override
    public void close() {
        if (!ended) {
            ended = true;
            instance.thaw();
        }
    }
}
