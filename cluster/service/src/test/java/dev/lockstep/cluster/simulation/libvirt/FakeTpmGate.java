package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// The gate of a domain's TPM. It outlives its connection while the domain runs. It does not pause the guest.
final class FakeTpmGate implements Libvirt.GatedTpm {
    private final FakeDaemon daemon;
    private final FakeDomain domain;
    private final BooleanSupplier answers;
    private @Nullable FakeInstance attached;
    private int sentWrites = -1;

    FakeTpmGate(FakeDaemon daemon, FakeDomain domain, BooleanSupplier answers) {
        this.daemon = daemon;
        this.domain = domain;
        this.answers = answers;
    }

    private boolean isConnected() {
        return equals(domain.gate) && answers.getAsBoolean();
    }

    private boolean hasState() {
        return domain.instance != null
                && domain.tpm.length > 0
                && (!domain.instance.equals(attached) || sentWrites != domain.tpmWrites);
    }

    @Override
    public byte[] awaitState() throws IOException, InterruptedException {
        boolean _ = daemon.changed.await(() -> !isConnected() || hasState(), Time.UNLIMITED);
        if (!isConnected()) {
            throw new IOException("the helper has closed the connection");
        }
        attached = domain.instance;
        sentWrites = domain.tpmWrites;
        return domain.tpm.clone();
    }

    @Override
    public void proceed() {
        if (isConnected()) {
            domain.tpmReplies = sentWrites;
            daemon.changed.signal();
        }
    }

    @Override
    public void close() {
        if (equals(domain.gate) && domain.instance == null) {
            domain.gate = null;
        }
    }
}
