package dev.lockstep.cluster.simulation;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.simulation.etcd.SimulatedKeys;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;

/// The connections that the processes of one machine open.
record SimulatedNetwork(Site site, SimulatedHost from) implements Network {
    @Override
    public Connection connect(Address monitor, Duration timeout) throws IOException, InterruptedException {
        SimulatedHost to = site.host(Topology.machineAt(((Address.Tcp) monitor).host()));
        Deadline deadline = Deadline.after(timeout);
        Time.sleep(site.topology().latency());
        while (!site.topology().connects(from.name(), to.name()) || to.isSuspended()) {
            if (!deadline.pause(Duration.ofSeconds(1))) {
                throw new IOException("cannot connect to %s: the connection timed out".formatted(monitor));
            }
        }
        Connection connection = to.accept(from.name(), monitor);
        if (!site.keys().accepts(to.name(), from.name())) {
            connection.close();
            throw SimulatedKeys.rejection(monitor);
        }
        return connection;
    }

    @Override
    public BlockDevice open(RemoteOptions export) throws IOException {
        return site.nodes().open(from.name(), export);
    }

    @Override
    public boolean isFailing(Address monitor) {
        return site.nodes().isFailing(from.name(), monitor);
    }
}
