package dev.lockstep.cluster.simulation;

import dev.lockstep.runtime.HostRuntime;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.locks.LockSupport;
import java.util.random.RandomGenerator;

/// Gives the threads of a [Simulator] its time, its scheduling and its random numbers. Other threads get the real ones.
public final class SimulatedRuntime implements HostRuntime {
    @Override
    public long nanos() {
        Simulator simulator = Simulator.find();
        return simulator == null ? HostRuntime.super.nanos() : simulator.nanos();
    }

    @Override
    public Instant now() {
        Simulator simulator = Simulator.find();
        return simulator == null ? HostRuntime.super.now() : Simulator.EPOCH.plusNanos(simulator.nanos());
    }

    @Override
    public void park(long nanos) {
        Simulator simulator = Simulator.find();
        if (simulator == null) {
            HostRuntime.super.park(nanos);
        } else {
            Thread thread = Thread.currentThread();
            Simulator.Timer timer = simulator.after(Duration.ofNanos(nanos), () -> LockSupport.unpark(thread));
            LockSupport.park();
            timer.cancel();
        }
    }

    @Override
    public void start(String name, Runnable work) {
        Simulator simulator = Simulator.find();
        if (simulator == null) {
            HostRuntime.super.start(name, work);
        } else {
            simulator.running().start(name, work::run);
        }
    }

    @Override
    public void startOnDisk(Runnable work) {
        if (Simulator.find() == null) {
            HostRuntime.super.startOnDisk(work);
        } else {
            start("disk", work);
        }
    }

    @Override
    public RandomGenerator random() {
        Simulator simulator = Simulator.find();
        return simulator == null ? HostRuntime.super.random() : simulator.random();
    }
}
