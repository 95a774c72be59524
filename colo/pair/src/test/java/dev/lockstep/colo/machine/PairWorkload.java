package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.PairHost.Write;
import dev.lockstep.colo.machine.pair.PairOperation;
import java.util.Optional;

/// Simulates guest writes and resync writes, one stage at a time.
record PairWorkload(PairWorld world, PairRuntime runtime) {
    void issueWrite(PairHost host) {
        if (!host.is(Role.PRIMARY)
                || !host.admitsWrites()
                || host.up().state() == State.FAILED
                || world.clients.areActive()
                || (world.supervised && !world.supervisor(host).isGuestRunning())) {
            return;
        }
        int block = world.random.nextInt(Host.BLOCKS);
        if (!host.isBusy(block)) {
            send(host, block, world.value(), false);
        }
    }

    /// Begins a write, or one step of a resync, on a primary.
    Write send(PairHost host, int block, int value, boolean copy) {
        Nonce session = host.remote;
        host.marked[block] |= !copy && world.mutation.marks();
        Write write = new Write(block, value, copy, session == null ? Write.Remote.NONE : Write.Remote.PENDING);
        write.durable = !copy && value % 4 == 0;
        write.peerWasInSync = host.peerInSync;
        host.writes.add(write);
        world.trace(() -> host.name + (copy ? " copies " : " writes ") + value + " to " + block);
        if (session != null) {
            world.sent.add(new PairWorld.InFlightWrite(host, host.up().incarnation, session, write));
        }
        return write;
    }

    /// Applies a primary's write to its own disk, or acknowledges it if that is allowed.
    void advanceWrite(PairHost host) {
        if (!host.isUp() || host.writes.isEmpty()) {
            return;
        }
        Write write = host.writes.get(world.random.nextInt(host.writes.size()));
        if (!write.local) {
            if (host.drive.acceptsWrite()) {
                host.applyLocally(write);
                write.failed = write.durable && !world.mutation.syncDurableWrite(host);
            }
            return;
        }
        if (write.copy) {
            return;
        }
        boolean isOnBothDrives =
                write.durable && !write.failed && write.peerWasInSync && write.remote == Write.Remote.DONE;
        host.outOfSync[write.block] |= write.remote != Write.Remote.PENDING && !isOnBothDrives;
        if (write.failed && write.remote != Write.Remote.PENDING) {
            host.writes.remove(write);
            return;
        }
        Acknowledgement rule = world.mutation.rule(host.up());
        // The resync copies the writes that the peer has missed.
        boolean allowed = !rule.holds()
                && write.remote != Write.Remote.PENDING
                && (rule.isLocalOnly()
                        || write.remote == Write.Remote.DONE
                        || (host.remote != null && host.up().state() == State.SYNCING));
        if (allowed) {
            world.trace(() -> host.name + " acknowledges " + write.value);
            host.writes.remove(write);
            host.reportWritten(world);
            world.invariants.acknowledged(host, write);
            world.clients.acknowledged(host, write);
            world.supervisor(host).acknowledged(write);
        } else if (rule.holds()) {
            boolean storing = host.up().operation instanceof PairOperation.Degrading;
            world.hit(storing ? Probe.WRITE_SUSPENDED_UNTIL_STALE_STORED : Probe.WRITE_SUSPENDED_WITHOUT_PEER);
        }
    }

    /// Flushes the guest's writes.
    void flush(PairHost host) {
        if (host.is(Role.PRIMARY) && host.admitsWrites() && host.up().state() != State.FAILED && !runtime.hangs(host)) {
            if (runtime.flushBoth(host).equals(Optional.of(Event.FailureSource.REMOTE)) && host.isUp()) {
                world.post(host, new Event.RemoteFailed(Optional.empty(), "a flush failed"));
            }
        }
    }

    void deliverWrite() {
        if (!world.sent.isEmpty()) {
            int index = world.random.nextInt(world.sent.size());
            PairWorld.InFlightWrite sent = world.sent.remove(index);
            world.trace(() -> "the write of " + sent.write().value + " arrives");
            world.deliverWrite(sent);
        }
    }

    void secondaryGuestWrites(PairHost host) {
        if (!world.unattended
                && host.is(Role.SECONDARY)
                && host.guestOpen
                && host.up().runsGuestsAhead()
                && host.up().hasCheckpoint()
                && host.up().state() != State.FAILED
                && (host.guestAttached || host.up().clientRefusal().isEmpty())) {
            host.guestAttached = true;
            if (world.chance(30)) {
                return;
            }
            writeAhead(host, world.random.nextInt(Host.BLOCKS), world.value());
        }
    }

    /// Writes to a secondary's active disk.
    void writeAhead(PairHost host, int block, int value) {
        world.trace(() -> host.name + "'s own guest writes " + value + " to " + block);
        host.active[block] = value;
        host.expected[block] = value;
        if (!host.guestWrote) {
            host.guestWrote = true;
            runtime.step(host, new Event.GuestWrote());
        }
    }

    /// Flushes both disks, and clears the blocks that the resync has passed.
    private void saveResyncProgress(PairHost host) {
        host.flush();
        world.peer(host).flush();
        for (int block = 0; block < host.copyAt; block++) {
            host.outOfSync[block] &= host.isBusy(block);
            host.resyncProgressSaved = true;
        }
        host.clearSyncedMarks();
    }

    void advanceResync(PairHost host) {
        if (host.copyAt == PairHost.NOTHING || host.remote == null || !host.isUp()) {
            return;
        }
        if (world.link.up
                && host.remote.equals(world.peer(host).target)
                && host.drive.works()
                && world.peer(host).drive.works()
                && world.chance(40)) {
            saveResyncProgress(host);
        }
        if (host.copyAt < Host.BLOCKS) {
            if (!host.isBusy(host.copyAt)) {
                if (host.outOfSync[host.copyAt]) {
                    send(host, host.copyAt, host.disk[host.copyAt], true);
                }
                host.copyAt++;
            }
        } else if (host.writes.stream().noneMatch(write -> write.copy)) {
            host.copyAt = PairHost.NOTHING;
            host.copied = true;
            host.resyncProgressSaved = false;
            host.peerInSync = true;
            world.post(host, new Event.Copied(host.up().session().orElse(new Nonce(0, 0))));
        }
    }
}
