package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.libvirt.DomainText.Drive;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.BooleanSupplier;

/// One live migration, which runs in the source's libvirt. Its stream passes through the services of both hosts, so it
/// fails when either ends. The guest keeps running on the source after a failure.
///
/// @param senderWaits whether the source's service still keeps its end of the tunnel open
record FakeMigration(FakeInstance instance, FakeLibvirt other, Receiver receiver, BooleanSupplier senderWaits) {
    /// How long the two ends take to notice that the other is silent.
    static final Duration KEEPALIVE_TIMEOUT = Duration.ofSeconds(30);

    /// The service that accepts migrations on a machine.
    record Receiver(SimulatedProcess process, Libvirt.Expected expected) {}

    /// Returns true once the guest is paused on the destination.
    boolean run() throws IOException, InterruptedException {
        FakeDaemon source = instance.daemon();
        FakeDaemon destination = other.daemon;
        String uuid = instance.uuid();
        DomainText sent = instance.definition();
        DomainText live = sent.withNvramOf(source.known(uuid));
        if (!Processes.run(receiver.process(), () -> receiver.expected().test(uuid))) {
            throw new IOException("End of file while reading data: Input/output error");
        }
        requireTunnel(source);
        other.requireTakesGuests();
        FakeDomain origin = source.domain(uuid);
        FakeDaemon.require(!origin.hasSnapshots, "cannot migrate domain with 1 snapshots");
        FakeDomain target = destination.domain(uuid);
        Map<Drive, BlockDevice> connections = new LinkedHashMap<>();
        Runnable abort = () -> {
            destination.abandon(live);
            connections.values().forEach(destination::closeLater);
            connections.clear();
        };
        source.process.onKill(() -> Simulator.current().after(KEEPALIVE_TIMEOUT, abort));
        try {
            boolean _ = Processes.run(destination.process, () -> {
                connections.putAll(destination.launch(live));
                return true;
            });
            origin.migrating = true;
            boolean cancelled = source.changed.await(() -> !origin.migrating, source.migrationTime);
            origin.migrating = false;
            FakeDaemon.require(!cancelled, "operation aborted: job 'migration out' canceled by client");
            requireTunnel(source);
            Instance before = instance.drain();
            try {
                requireTunnel(source);
                if (!destination.isPending(live) || !sent.equals(instance.definition()) || source.failsMigrations) {
                    throw new IOException("operation failed: job 'migration out' has failed");
                }
            } catch (IOException e) {
                instance.endDrain(before);
                throw e;
            }
            target.next = Objects.requireNonNullElse(origin.next, live);
            target.pending = null;
            if (live.hasTpm()) {
                target.tpm = origin.tpm;
            }
            live.nvramFile().ifPresent(destination::createFile);
            instance.leave(Instance.MIGRATED);
            instance.enter(destination, live, connections, Instance.SUSPENDED);
            connections.clear();
            destination.firmwareChanged(uuid);
            return true;
        } finally {
            abort.run();
        }
    }

    private void requireTunnel(FakeDaemon source) throws IOException, InterruptedException {
        if (!source.site.topology.connects(source.machine, other.daemon.machine)) {
            Time.sleep(KEEPALIVE_TIMEOUT);
            throw new IOException("internal error: connection closed due to keepalive timeout");
        }
        if (!senderWaits.getAsBoolean() || !receiver.process().isAlive()) {
            throw new IOException("End of file while reading data: Input/output error");
        }
        if (!instance.state().isActive()) {
            throw new IOException("operation failed: domain is not running");
        }
    }
}
