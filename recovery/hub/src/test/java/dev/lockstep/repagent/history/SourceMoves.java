package dev.lockstep.repagent.history;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.repagent.site.DirectoryCopy;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.NavigableMap;
import java.util.TreeMap;

/// What happens to a source host, its disks, its clock and its link.
final class SourceMoves extends Moves {
    SourceMoves(HubHistory history) {
        super(history);
    }

    @Override
    List<Move> all() {
        return List.of(
                new Move("bad link", false, Consent.FORBIDDEN, this::disturbLink),
                new Move("backlog", true, Consent.FORBIDDEN, this::buildBacklog),
                new Move("agent restart", true, Consent.FORBIDDEN, this::restartAgent),
                new Move("failing source drive", true, Consent.FORBIDDEN, this::failDrive),
                new Move("clock jump", false, Consent.FORBIDDEN, this::jumpClock),
                new Move("added disk", true, Consent.FORBIDDEN, this::addDisk),
                new Move("removed disk", true, Consent.FORBIDDEN, this::removeDisk),
                new Move("grown disk", true, Consent.FORBIDDEN, this::growDisk),
                new Move("rewrite without the hub", true, Consent.FORBIDDEN, this::rewriteWithoutHub),
                new Move("touched files", true, Consent.FORBIDDEN, this::touchFiles),
                new Move("changed disk", true, Consent.FORBIDDEN, this::changeDisk),
                new Move("clone", true, Consent.FORBIDDEN, this::startClone),
                new Move("move", true, Consent.FORBIDDEN, machine -> moveToNewHost(machine, true)),
                new Move("move without side files", true, Consent.PERMITTED, machine -> moveToNewHost(machine, false)),
                new Move("returning agent", false, Consent.FORBIDDEN, this::startFormerHost));
    }

    private void disturbLink(Machine machine) throws IOException {
        machine.source.link.setRate(choose("rate", List.of(0, 8 << 10, 64 << 10)));
        machine.work();
        passUpTo(5);
        if (chance("cut")) {
            machine.source.link.cut();
        }
    }

    /// The guest writes four times as fast as the link carries, so that points keep arriving, but ever later.
    private void buildBacklog(Machine machine) throws IOException {
        operator.protect(machine);
        machine.source.link.setRate(1 << 10);
        NavigableMap<Duration, Integer> states = new TreeMap<>();
        for (int second = 0; second < 45; second++) {
            machine.write(machine.source.disks.firstKey(), 0, machine.bytes(Contents.BLOCK_BYTES));
            states.put(site.elapsed(), machine.newestState());
            site.pass(Duration.ofSeconds(1));
        }
        int due = states.floorEntry(site.elapsed().minusSeconds(20)).getValue();
        if (operator.isProtected(machine)) {
            int stored = machine.find(
                    Contents.read(site, machine, "@" + machine.points.list().getLast()), "the newest point");
            Invariant.TRUTH.require(stored >= due, "the machine is protected, but its newest point is over 20 s old");
        }
        machine.source.link.cut();
        machine.source.link.heal();
    }

    private void restartAgent(Machine machine) throws IOException {
        do {
            machine.work();
            endAgent(machine);
            machine.source.start();
            passUpTo(2);
        } while (random.nextBoolean());
    }

    private void failDrive(Machine machine) throws IOException {
        SourceHost source = machine.source;
        source.drive.set(choose("fault", List.of(Fault.FULL, Fault.FAILS_WRITES, Fault.FAILS_FLUSH)));
        try {
            machine.rewriteDisk();
        } catch (BlockException _) {
            machine.recordState();
        }
        passUpTo(25);
        source.kill();
        source.drive.set(Fault.NONE);
        source.drive.restart(random);
        machine.recordState();
        source.start();
    }

    private void jumpClock(Machine machine) throws IOException {
        // A clock that is ahead by more than the retention period makes all points seem expired.
        setClocks(machine, Duration.ofDays(choose("days ahead", List.of(2, 500))));
        setClocks(machine, Duration.ofSeconds(choose("seconds ahead", List.of(-200_000, -20, 0, 5000))));
    }

    private void setClocks(Machine machine, Duration error) throws IOException {

        String host = choose("clock", List.of("source", "hub", "both"));
        machine.source.clock.setError(host.equals("hub") ? Duration.ZERO : error);
        site.clock.setError(host.equals("source") ? Duration.ZERO : error);
        for (int round = 0; round < 3; round++) {
            machine.work();
            site.pass(Duration.ofSeconds(5));
        }
        if (chance("corrected")) {
            machine.source.clock.setError(Duration.ZERO);
            site.clock.setError(Duration.ZERO);
        }
    }

    private void addDisk(Machine machine) throws IOException {
        boolean isLive = chance("while the agent runs");
        if (!isLive) {
            endAgent(machine);
        }
        machine.source.link.setRate(16 << 10);
        String volume;
        if (machine.detached.isEmpty()) {
            volume = machine.addDisk();
        } else {
            volume = machine.detached.firstKey();
            machine.source.disks.put(volume, machine.detached.remove(volume));
        }
        if (isLive) {
            machine.source.protect(volume);
        } else {
            machine.source.start();
        }
        passUpTo(6);
        if (chance("fails over during the sync")) {
            history.failovers.loseSource(machine);
            history.failovers.failBack(machine);
        }
    }

    private void removeDisk(Machine machine) throws IOException {
        if (machine.source.disks.size() == 1) {
            machine.source.protect(machine.addDisk());
        }
        operator.protect(machine);
        String volume = choose("volume", List.copyOf(machine.source.disks.keySet()));
        boolean isLive = chance("while the agent runs");
        if (!isLive) {
            endAgent(machine);
        }
        machine.detached.put(volume, machine.source.disks.get(volume));
        machine.source.remove(volume);
        if (isLive) {
            site.await(() -> !operator.isProtected(machine)
                    || !site.status(machine.name)
                            .path("volumes")
                            .findValuesAsString("name")
                            .contains(volume));
        } else {
            machine.source.start();
        }
    }

    private void growDisk(Machine machine) throws IOException {
        SourceHost source = machine.source;
        String volume = choose("volume", List.copyOf(source.disks.keySet()));
        long size = source.disks.get(volume).size() + Contents.BLOCK_BYTES * random.nextLong(1, 20);
        if (chance("while the agent runs")) {
            source.run(() -> new Gate(source.guest(volume)).resize(size));
        } else {
            endAgent(machine);
            source.disks.get(volume).resize(size);
            source.start();
        }
        machine.recordState();
        machine.write(volume, size - Contents.BLOCK_BYTES, machine.bytes(Contents.BLOCK_BYTES));
    }

    /// The guest overwrites or trims a whole disk while the hub is unreachable, and its agent restarts.
    private void rewriteWithoutHub(Machine machine) throws IOException {
        operator.protect(machine);
        machine.source.link.cut();
        if (chance("trims")) {
            String volume = machine.pick(machine.source.disks.keySet());
            machine.write(
                    volume, 0, new byte[(int) machine.source.disks.get(volume).size()]);
        } else {
            machine.rewriteDisk();
        }
        endAgent(machine);
        machine.source.start();
        machine.source.link.heal();
        passUpTo(10);
    }

    private void touchFiles(Machine machine) throws IOException {
        machine.work();
        endAgent(machine);
        machine.source.startWithChangedFiles();
        passUpTo(10);
    }

    /// Another program overwrites a disk while its agent is stopped. The last point before that must stay.
    private void changeDisk(Machine machine) throws IOException {
        if (machine.test != null) {
            operator.endTest(machine);
        }
        operator.protect(machine);
        machine.source.stop();
        site.await(() -> !site.status(machine.name).path("connected").asBoolean());
        String before = machine.points.list().getLast();
        byte[] data = chance("with zeroes") ? new byte[Machine.DISK_BYTES] : machine.bytes(Machine.DISK_BYTES);
        data[0] = (byte) ~machine.source.contents(machine.source.disks.lastKey())[0];
        machine.source.disks.lastEntry().getValue().open().write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        machine.recordState();
        machine.source.startWithChangedFiles();
        operator.protect(machine);
        exceedSpace(machine);
        Invariant.KEPT.require(machine.points.list().contains(before), "the last point before the change is gone");
        operator.protect(machine);
    }

    /// Another machine from the same template uses the name while the source's agent restarts.
    private void startClone(Machine machine) throws IOException {
        operator.protect(machine);
        endAgent(machine);
        SourceHost clone = copyDisks(machine.source);
        clone.start();
        machine.writeAsStray(clone);
        site.pass(Duration.ofSeconds(8));
        machine.source.start();
        operator.protect(machine);
        clone.kill();
    }

    private SourceHost copyDisks(SourceHost host) throws IOException {
        SourceHost copy = site.addSource(host.machine, 0);
        for (String volume : host.disks.keySet()) {
            byte[] data = host.contents(volume);
            copy.blankDisk(volume, data.length).write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        }
        return copy;
    }

    /// Starts an outdated host beside the right one, or while that is unreachable. No point may get its data.
    private void startFormerHost(Machine machine) throws IOException {
        if (machine.formerHosts.isEmpty()) {
            history.failovers.failBackIfOnHub(machine);
            moveToNewHost(machine, true);
        }
        if (chance("the right host is unreachable")) {
            machine.source.link.cut();
        }
        SourceHost former = machine.pick(machine.formerHosts);
        former.link.heal();
        former.start();
        machine.writeAsStray(former);
        site.pass(Duration.ofSeconds(8));
        former.kill();
    }

    /// Copies the disks to another host, on which the machine continues.
    private void moveToNewHost(Machine machine, boolean copiesSideFiles) throws IOException {
        endAgent(machine);
        SourceHost old = machine.source;
        machine.source = copyDisks(old);
        if (copiesSideFiles) {
            DirectoryCopy.of(old.stateDirectory()).restoreTo(machine.source.stateDirectory());
        }
        machine.detached.clear();
        machine.formerHosts.add(old);
        machine.source.start();
        machine.work();
        operator.protect(machine);
    }
}
