package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.PacedTask;
import java.io.IOException;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Stores each state that a guest's TPM writes, while the TPM's command waits; see [Libvirt#gateTpm]. One thread calls
/// [#check] and [#stop]; the other methods are thread-safe.
final class TpmGate {
    private final GuestState state;
    private final Libvirt libvirt;
    private final Notifier changed;
    private final PacedTask task;

    /// The TPM's version; empty if the guest has no TPM with a volume.
    private volatile Optional<String> version = Optional.empty();

    private volatile @Nullable Definition checked;
    private volatile boolean ready;
    private volatile String gateError = "";
    private volatile String storeError = "";

    /// @param changed signalled when [#isSettled] may have changed
    TpmGate(String name, GuestState state, Libvirt libvirt, Notifier changed, Runnable wakeUp) {
        this.state = state;
        this.libvirt = libvirt;
        this.changed = changed;
        task = new PacedTask("cannot replicate the TPM of the guest " + name, wakeUp);
    }

    /// Connects to the gate, unless it is connected or the guest needs none. It does not block.
    void check(Definition guest) {
        if (!guest.equals(checked)) {
            Optional<String> next = state.replicatedTpm(guest).flatMap(DomainXml::tpmVersion);
            if (!next.equals(version)) {
                stop();
            }
            version = next;
            checked = guest;
            changed.signal();
        }
        version.ifPresent(it -> task.offer(it, () -> serve(guest, it)));
    }

    private boolean serve(Definition guest, String tpmVersion) throws IOException, InterruptedException {
        boolean storing = false;
        try (Libvirt.GatedTpm tpm = libvirt.gateTpm(guest.uuid(), guest.name(), tpmVersion)) {
            ready = true;
            gateError = "";
            changed.signal();
            while (true) {
                byte[] written = tpm.awaitState();
                storing = true;
                state.storeTpm(guest.name(), written);
                storing = false;
                storeError = "";
                tpm.proceed();
            }
        } catch (IOException e) {
            if (storing) {
                storeError = "its TPM waits: " + e.getMessage();
            } else {
                gateError = "the commands of its TPM may not wait for the replicas: " + e.getMessage();
            }
            throw e;
        } finally {
            ready = false;
            changed.signal();
        }
    }

    boolean isNeeded() {
        return version.isPresent();
    }

    /// Whether the gate works for this definition, is not needed, or has an [#error].
    boolean isSettled(Definition guest) {
        return guest.equals(checked) && (ready || !isNeeded() || !error().isEmpty());
    }

    /// Returns a message for the status; empty if nothing has failed.
    String error() {
        return !isNeeded() ? "" : gateError.isEmpty() ? storeError : gateError;
    }

    /// Disconnects. The TPM's next change waits for another connection.
    void stop() {
        task.interrupt();
    }
}
