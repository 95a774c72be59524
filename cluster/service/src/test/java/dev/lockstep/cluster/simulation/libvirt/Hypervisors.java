package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.BiPredicate;
import java.util.function.Function;

/// The [FakeLibvirt] of each machine of a simulation, and what they share.
public final class Hypervisors {
    /// Connects a process of a machine to an NBD export. A request on a connection that has ended must fail with
    /// [dev.lockstep.block.BlockException.Kind#GONE].
    public interface Opener {
        BlockDevice open(String machine, RemoteOptions export) throws IOException;
    }

    final Topology topology;
    final Opener opener;
    final BiPredicate<String, Address> refusals;
    private final Map<String, FakeLibvirt> machines = new TreeMap<>();
    private final Map<String, Integer> boots = new HashMap<>();
    private Function<FakeInstance, Workload> workloads = _ -> Workload.IDLE;

    /// Creates a site without domains.
    ///
    /// @param refusals whether a connection from a machine to an address is refused
    public Hypervisors(Topology topology, Opener opener, BiPredicate<String, Address> refusals) {
        this.topology = topology;
        this.opener = opener;
        this.refusals = refusals;
    }

    /// Sets what a guest runs from its next boot on. The function must not block.
    public void setWorkloads(Function<FakeInstance, Workload> boot) {
        workloads = boot;
    }

    /// Returns the libvirt of a machine, which has power at first.
    public FakeLibvirt on(String machine) {
        return machines.computeIfAbsent(machine, _ -> new FakeLibvirt(this, machine));
    }

    /// Returns the guests that are running or paused, ordered by machine. A migrating one is on its source.
    public List<FakeInstance> instances() {
        return machines.values().stream().flatMap(it -> it.daemon.instances()).toList();
    }

    /// Returns the [#instances] of the domains that have a name.
    public List<FakeInstance> instances(String name) {
        return instances().stream().filter(it -> it.name().equals(name)).toList();
    }

    /// Returns how often domains of a name have booted, on any machine.
    public int boots(String name) {
        return boots.getOrDefault(name, 0);
    }

    int countBoot(String name) {
        return boots.merge(name, 1, Integer::sum);
    }

    Workload boot(FakeInstance instance) {
        return workloads.apply(instance);
    }
}
