package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;

/// The program of one boot of a guest. Its fields are the guest's memory, which lasts through a migration and through
/// `virsh managedsave`. An exception from it fails the history.
public interface Workload {
    Workload IDLE = () -> Time.UNLIMITED;

    /// Does some work on [FakeInstance#disks], and returns the delay until the next step. No step begins while the
    /// guest is paused or frozen.
    Duration step() throws IOException, InterruptedException;

    /// Runs after the last step of an orderly shutdown, before the disks are flushed.
    default void shutDown() throws IOException, InterruptedException {}
}
