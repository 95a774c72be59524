package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/// Calls from one simulated process into another.
final class Processes {
    private Processes() {}

    /// Runs work on a thread of a process, and waits for its result. The work continues if the caller is killed.
    ///
    /// @throws IOException also if that process ends before the work
    static <T> T run(SimulatedProcess process, Task.Work<T> work) throws IOException, InterruptedException {
        Notifier ended = new Notifier();
        List<Task<T>> done = new ArrayList<>();
        process.onKill(ended::signal);
        process.start("call", () -> {
            Task<T> task = Task.start("call", work);
            boolean _ = task.join(Time.UNLIMITED);
            done.add(task);
            ended.signal();
        });
        boolean _ = ended.await(() -> !done.isEmpty() || !process.isAlive(), Time.UNLIMITED);
        if (done.isEmpty()) {
            throw new IOException(process.name() + " has ended");
        }
        return done.getFirst().await();
    }
}
