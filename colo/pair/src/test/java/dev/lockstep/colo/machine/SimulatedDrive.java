package dev.lockstep.colo.machine;

/// The drive below a host's page cache, and how the host's runtime reacts to its faults.
///
/// [Host#disk] is what the page cache shows, and [Host#synced] is what the drive holds.
final class SimulatedDrive {
    enum Condition {
        WORKING,
        /// Write-backs fail. As in Linux, the pages stay in the cache as clean ones.
        FAILING,
        /// No request completes.
        HUNG,
        /// Writes fail, and their clients repeat them.
        FULL
    }

    private final World<?> world;
    private final Host host;
    private Condition condition = Condition.WORKING;
    private long sinceNanos;

    /// Whether a sync has failed since the file was opened. Every later one fails too.
    private boolean syncFailed;

    SimulatedDrive(World<?> world, Host host) {
        this.world = world;
        this.host = host;
    }

    void become(Condition next) {
        if (next != condition) {
            world.trace(() -> "the drive of %s is %s".formatted(host.name, next));
            condition = next;
            sinceNanos = world.nanos();
        }
    }

    boolean hangs() {
        return condition == Condition.HUNG;
    }

    /// Whether writes and flushes succeed.
    boolean works() {
        return condition == Condition.WORKING && !syncFailed;
    }

    /// Whether the drive works again, and only a restart of the node makes its flushes succeed again.
    boolean needsRestart() {
        return syncFailed && condition == Condition.WORKING && host.is(Role.PRIMARY);
    }

    /// Returns whether a write reaches the page cache now. A failure is reported, which may end the process.
    boolean acceptsWrite() {
        if (condition == Condition.FULL) {
            world.hit(Probe.DISK_FULL);
            report(new Event.DiskFailed("no space", /* flush= */ false));
            return false;
        }
        return !hangs();
    }

    /// Flushes a drive that does not hang, and returns whether that succeeded. A failure is reported, which may end
    /// the process.
    boolean flush() {
        if (host.flushImage()) {
            return true;
        }
        world.hit(Probe.WRITE_BACK_FAILED);
        report(new Event.DiskFailed("a write-back failed", /* flush= */ true));
        return false;
    }

    /// Writes the page cache back, and returns whether that succeeded. It reports nothing.
    boolean writeBack() {
        for (int block = 0; block < Host.BLOCKS && condition == Condition.FAILING; block++) {
            host.unwritten[block] |= host.disk[block] != host.synced[block];
            syncFailed |= host.unwritten[block];
        }
        if (!syncFailed) {
            host.flush();
        }
        return !syncFailed;
    }

    /// Opens the file again, which evicts the pages that the drive lacks.
    void reopen() {
        syncFailed = false;
        for (int block = 0; block < Host.BLOCKS; block++) {
            if (host.unwritten[block] && world.mutation.evictsPages()) {
                host.revert(block);
            }
        }
    }

    /// Applies the I/O time-out to a hung drive, on this host and on a primary that replicates to it.
    void checkTimeout() {
        if (!hangs()
                || !host.isUp()
                || world.nanos() - sinceNanos <= host.up().settings().ioTimeoutNanos()) {
            return;
        }
        sinceNanos = world.nanos();
        host.timeOutReplication();
        if (world.mutation.timesOutLocalIo()) {
            world.hit(Probe.DISK_HUNG);
            report(new Event.DiskFailed("no answer in time", /* flush= */ false));
        }
    }

    private void report(Event.DiskFailed failure) {
        world.hadDiskFailure = true;
        if (host.up().hasSuccessor() && world.mutation.checksSuccessor()) {
            host.testSuccessors();
        }
        if (host.isUp() && host.up().state() != State.FAILED) {
            host.diskFailed = true;
            host.step(failure);
        }
    }
}
