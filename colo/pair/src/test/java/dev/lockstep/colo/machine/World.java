package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A single-threaded simulation of hosts, a network, an arbiter and a clock, determined by one seed.
abstract class World<H extends Host> {
    static final long MILLI = 1_000_000;

    final SplittableRandom random;
    final Mutation mutation;
    final List<H> hosts = new ArrayList<>();
    final Network network = new Network(this);
    final SimulatedArbiter arbiter = new SimulatedArbiter(this);
    private final Map<Probe, Integer> probes;
    private final @Nullable Consumer<String> trace;
    private long counter;
    private long nanos = 1_000 * MILLI;

    /// Whether random process crashes are disabled.
    boolean faultFree;

    /// Whether a disk has failed in this history.
    boolean hadDiskFailure;

    World(long seed, Mutation mutation, Map<Probe, Integer> probes, @Nullable Consumer<String> trace) {
        this.random = new SplittableRandom(seed);
        this.mutation = mutation;
        this.probes = probes;
        this.trace = trace;
    }

    /// Whether the rules of this history allow for the loss of unflushed writes.
    boolean mayLoseUnflushedWrites() {
        return true;
    }

    long nanos() {
        return nanos;
    }

    boolean chance(int percent) {
        return random.nextInt(100) < percent;
    }

    <T> T any(List<T> choices) {
        return choices.get(random.nextInt(choices.size()));
    }

    int value() {
        return (int) ++counter;
    }

    long id() {
        return ++counter;
    }

    Nonce nonce() {
        return new Nonce(0, ++counter);
    }

    StepInput input() {
        return new StepInput(nanos, nonce());
    }

    void advanceClock(long millis) {
        nanos += millis * MILLI;
    }

    void hit(Probe probe) {
        probes.merge(probe, 1, Integer::sum);
    }

    void trace(Supplier<String> line) {
        if (trace != null) {
            trace.accept(line.get());
        }
    }

    /// Queues an event that a host's own daemon has generated.
    void post(Host to, Event event) {
        network.post(to, event);
    }

    /// Crashes a host at one of 500 calls, unless faults are disabled. Returns whether it has.
    boolean crashesNow(Host host) {
        if (faultFree || random.nextInt(500) != 0) {
            return false;
        }
        crash(host, chance(50));
        return true;
    }

    void crash(Host host, boolean power) {
        trace(() -> host.name + (power ? " loses its power" : " crashes"));
        host.crash(power && mayLoseUnflushedWrites(), random.nextLong());
        network.disconnect(host);
    }
}
