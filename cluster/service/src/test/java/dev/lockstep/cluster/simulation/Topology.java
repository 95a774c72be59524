package dev.lockstep.cluster.simulation;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// The links between the machines of a simulation, which have the names of their hosts.
public final class Topology {
    private final Set<String> cut = new HashSet<>();
    private final Set<String> off = new HashSet<>();
    private final List<Runnable> listeners = new ArrayList<>();

    /// Returns the machine of an IP address. Its first one is its name, and others have a suffix, as in `alpha.2`.
    public static String machineAt(String ip) {
        int dot = ip.indexOf('.');
        return dot < 0 ? ip : ip.substring(0, dot);
    }

    /// Whether packets pass between two machines. A machine that is on reaches itself.
    public boolean connects(String one, String other) {
        return !off.contains(one) && !off.contains(other) && (cut.isEmpty() || !cut.contains(link(one, other)));
    }

    /// Returns the time that a packet takes.
    public Duration latency() {
        return Duration.ofNanos(Simulator.current().random().nextLong(100_000, 2_000_000));
    }

    public void setCut(String one, String other, boolean broken) {
        boolean _ = broken ? cut.add(link(one, other)) : cut.remove(link(one, other));
        listeners.forEach(Runnable::run);
    }

    /// Sets whether a machine has power. One without power does not even refuse connections.
    public void setOn(String machine, boolean on) {
        boolean _ = on ? off.remove(machine) : off.add(machine);
        listeners.forEach(Runnable::run);
    }

    public void repairLinks() {
        cut.clear();
        listeners.forEach(Runnable::run);
    }

    /// Adds a listener that runs after each change, and must not block.
    public void onChange(Runnable listener) {
        listeners.add(listener);
    }

    private static String link(String one, String other) {
        return one.compareTo(other) < 0 ? one + " " + other : other + " " + one;
    }
}
