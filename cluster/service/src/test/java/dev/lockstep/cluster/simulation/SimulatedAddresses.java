package dev.lockstep.cluster.simulation;

import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.setup.AddressChange;
import dev.lockstep.cluster.setup.AddressChange.Settings;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.Closeable;
import java.io.IOException;
import java.net.ConnectException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.Set;

/// Runs `cluster set-address` on a simulated machine with systemd.
public final class SimulatedAddresses implements AddressChange.Machine {
    private final Site site;
    private final SimulatedHost host;
    private final Path pool;
    private final Set<Address> listeners = new HashSet<>();
    private Task.Action beforeStep = () -> {};

    SimulatedAddresses(Site site, SimulatedHost host, Path pool) {
        this.site = site;
        this.host = host;
        this.pool = pool;
    }

    /// Runs the command.
    public void change(String listen, boolean force) throws IOException, InterruptedException {
        change(listen, force, () -> {});
    }

    /// Runs the command, and an action between its steps, which may fail to interrupt it.
    public void change(String listen, boolean force, Task.Action betweenSteps)
            throws IOException, InterruptedException {
        beforeStep = betweenSteps;
        HostConfig config = site.configure(host.name(), pool);
        AddressChange change = new AddressChange(config, this, host.network(), (Address.Tcp) Address.parse(listen));
        boolean _ = change.begin(ClusterSetup.savedCatalog(config, host.storage()), force);
        Deadline deadline = Deadline.after(Duration.ofSeconds(60));
        for (String remaining = change.complete(); !remaining.isEmpty(); remaining = change.complete()) {
            if (!deadline.pause(Duration.ofSeconds(1))) {
                throw new IOException("the operator has interrupted it: " + remaining);
            }
        }
    }

    Connection accept(Address address) throws ConnectException {
        if (!listeners.contains(address)) {
            throw new ConnectException("cannot connect to %s: Connection refused".formatted(address));
        }
        return Connection.to(new QmpServer(BuildVersion.qmpVersion(), Time::now));
    }

    @Override
    public boolean hasAddress(String ip) {
        return Topology.machineAt(ip).equals(host.name());
    }

    @Override
    public Closeable listen(Address.Tcp address) {
        listeners.add(address);
        Simulator.current().running().onKill(listeners::clear);
        return () -> listeners.remove(address);
    }

    @Override
    public boolean hasMemberAt(Address.Tcp member) {
        return site.keys().addresses(host.name()).listen().host().equals(member.host());
    }

    @Override
    public void stop() throws IOException, InterruptedException {
        requirePower();
        host.stop();
        host.kill();
        beforeStep.run();
    }

    @Override
    public void write(Settings settings) throws IOException {
        requirePower();
        site.keys().setAddresses(host.name(), settings);
    }

    private void requirePower() throws IOException {
        if (!site.topology().connects(host.name(), host.name())) {
            throw new IOException("the machine has lost its power");
        }
    }

    @Override
    public boolean start(Settings settings) throws IOException, InterruptedException {
        beforeStep.run();
        if (settings.member() != null) {
            site.keys().restartMember(host.name());
        }
        beforeStep.run();
        host.start();
        host.awaitStart();
        beforeStep.run();
        return true;
    }
}
