package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.SimulatedDrive.Condition;
import dev.lockstep.colo.machine.pair.PairOperation;
import java.util.Optional;

/// Injects crashes, disk failures, network partitions and I/O errors into a simulation.
record FaultInjector(World<?> world) {
    void crash(Host host) {
        if (host.isUp()) {
            if (!host.pending.isEmpty() && host.up().operation instanceof PairOperation.Swapping) {
                world.hit(Probe.CRASH_BETWEEN_STORE_AND_SWAP);
            }
            world.crash(host, world.chance(40));
        }
    }

    void failDisk(Host host) {
        if (!host.isUp() || host.up().state() == State.FAILED) {
            return;
        }
        world.trace(() -> "the disk of " + host.name + " fails");
        world.hadDiskFailure = true;
        host.diskFailed = true;
        boolean hasSuccessor = host.up().hasSuccessor();
        host.step(new Event.DiskFailed("a fault", world.chance(30)));
        if (hasSuccessor && host.isUp()) {
            Invariants.require(host.up().acknowledgement().holds(), "a primary whose disk fails gives up its role");
            world.hit(Probe.HANDED_OVER_AFTER_A_DISK_FAILURE);
        }
    }

    void breakDrive(Host host) {
        host.drive.become(
                world.mayLoseUnflushedWrites() && world.chance(50)
                        ? Condition.FAILING
                        : world.chance(50) ? Condition.HUNG : Condition.FULL);
    }

    /// Fails the write-backs of one flush that a secondary makes by itself, as it does ahead of a failover.
    void failOwnFlush(Host secondary) {
        secondary.drive.become(Condition.FAILING);
        if (!secondary.drive.flush()) {
            world.hit(Probe.WRITE_BACK_FAILED_UNSEEN);
        }
        secondary.drive.become(Condition.WORKING);
    }

    void toggleLink(Network.Link link) {
        if (link.up) {
            world.trace(() -> "the link " + link + " is cut");
            link.up = !world.chance(60);
            link.breakConnection();
        } else {
            world.trace(() -> "the link " + link + " is restored");
            link.up = true;
        }
    }

    /// Cuts every link of a host. No connection is reset.
    void isolate(Host host) {
        world.trace(() -> host.name + " is isolated");
        for (Host peer : world.hosts) {
            if (!peer.equals(host)) {
                world.network.link(host, peer).up = false;
            }
        }
    }

    /// Fails the oldest long action, if it is one that uses the disk or the state file.
    void failOperation(Host host) {
        if (host.pending.isEmpty()) {
            return;
        }
        Action first = host.pending.getFirst();
        Event.FailureSource source = Event.FailureSource.LOCAL;
        long ticket = switch (first) {
            case Action.Store it -> {
                source = Event.FailureSource.STATE_FILE;
                yield it.ticket();
            }
            case Action.Flush(long own) -> own;
            case Action.FlushMembers it -> it.ticket();
            case Action.SweepMarks(long own) -> own;
            case Action.Drain(long own, Optional<Identity> _) -> own;
            case Action.Commit(long own) -> own;
            case Action.Fence(long own) -> own;
            case Action.OnJournal it -> it.ticket();
            default -> 0;
        };
        if (ticket != 0) {
            host.pending.removeFirst();
            host.step(new Event.Failed(ticket, source, "a fault"));
        }
    }
}
