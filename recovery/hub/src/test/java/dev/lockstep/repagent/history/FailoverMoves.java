package dev.lockstep.repagent.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import tools.jackson.databind.JsonNode;

/// Failovers to the hub, and failbacks to the same host or another one.
final class FailoverMoves extends Moves {
    private enum Interruption {
        NONE,
        LINK,
        AGENT,
        HUB,
        HUB_DRIVE,
        HUB_SPACE,
        SOURCE_DRIVE
    }

    FailoverMoves(HubHistory history) {
        super(history);
    }

    @Override
    List<Move> all() {
        return List.of(
                new Move("planned failover", true, Consent.FORBIDDEN, this::failOverAsPlanned),
                new Move("lost source", true, Consent.FORBIDDEN, this::loseSource),
                new Move("isolated source", true, Consent.FORBIDDEN, this::isolateSource),
                new Move("idle old guest", true, Consent.FORBIDDEN, this::leaveIdleGuest),
                new Move("blank drive", true, Consent.PERMITTED, this::replaceDrive));
    }

    private void failOverAsPlanned(Machine machine) throws IOException {
        operator.protect(machine);
        machine.source.link.setRate(16 << 10);
        machine.rewriteDisk();
        Contents expected = machine.contents();
        boolean driveStops = random.nextInt(3) == 0;
        if (driveStops) {
            site.drive.stopAfter(random.nextInt(60));
        }
        boolean isRecovered = operator.attempt("hub-recover", machine);
        if (driveStops) {
            site.killHub(chance("the hub's drive has stopped; power cut"));
            operator.startHub();
            isRecovered |= site.state(machine.name).equals("recovered");
        }
        if (!isRecovered) {
            operator.protect(machine);
            site.execute("hub-recover", machine.name);
        }
        adoptRecovered(machine).requireEqual(expected, Invariant.DATA, "the planned failover");
    }

    void loseSource(Machine machine) throws IOException {
        machine.work();
        endAgent(machine);
        failOver(machine);
    }

    /// The old guest keeps running and stays connected to its agent.
    private void isolateSource(Machine machine) throws IOException {
        machine.source.link.cut();
        machine.source.hasGuest = true;
        failOver(machine);
        machine.writeAsStray(machine.source);
    }

    /// The old guest outlives its agent, and would reconnect only for its next request.
    private void leaveIdleGuest(Machine machine) throws IOException {
        operator.protect(machine);
        SourceHost source = machine.source;
        Process guest = new ProcessBuilder("cat").start();
        try {
            source.clients = Set.of((int) guest.pid());
            site.await(() -> source.recordsGuest(source.disks.lastKey(), guest));
            source.clients = Set.of();
            source.kill();
            failOver(machine);
            site.execute("hub-return", machine.name);
            source.start();
            site.pass(Duration.ofSeconds(40));
            Invariant.WRITER.require(
                    site.state(machine.name).equals("returning"), "the failback has not waited for the old guest");
            source.kill();
        } finally {
            guest.destroyForcibly();
        }
    }

    /// The agent starts on a blank replacement before the operator has failed over.
    private void replaceDrive(Machine machine) throws IOException {
        operator.protect(machine);
        SourceHost source = machine.source;
        source.kill();
        for (String volume :
                chance("all disks") ? List.copyOf(source.disks.keySet()) : List.of(source.disks.lastKey())) {
            source.blankDisk(volume, source.disks.get(volume).size());
        }
        source.start();
        site.pass(Duration.ofSeconds(12));
        machine.points.check(false);
        failOver(machine);
    }

    /// Fails over without the agent, to the newest point or an older one, and may correct that choice.
    private void failOver(Machine machine) throws IOException {
        Invariant.TRUTH.require(
                site.within(
                        Duration.ofMinutes(10),
                        () -> !site.status(machine.name).path("connected").asBoolean()),
                "a lost agent is shown as connected");
        // After a pause, the connection counts again until the writes and points that it has delivered are stored.
        site.await(() -> {
            operator.endPause(machine);
            JsonNode status = site.status(machine.name);
            return status.path("state").asString().equals("behind")
                    && !status.path("connected").asBoolean();
        });
        if (chance("to an older point")) {
            recoverAt(machine, machine.pick(machine.points.list()));
        }
        if (!machine.isOnHub()) {
            Contents newest = machine.points.read(machine.points.list().getLast());
            site.execute("hub-recover", machine.name);
            adoptRecovered(machine).requireEqual(newest, Invariant.DATA, "the failover");
        } else if (chance("redone")) {
            machine.work();
            recoverAt(machine, machine.pick(machine.points.list()));
        }
    }

    void recoverAt(Machine machine, String point) throws IOException {
        Contents expected = machine.points.read(point);
        if (expected == null || !expected.unreadable().isEmpty()) {
            return;
        }
        history.trace("failover to " + point + " with " + expected.volumes().keySet());
        if (machine.isOnHub()) {
            site.execute("hub-recover", machine.name, "at", point, "force", true);
        } else {
            site.execute("hub-recover", machine.name, "at", point);
        }
        adoptRecovered(machine).requireEqual(expected, Invariant.DATA, "the failover to " + point);
    }

    /// Moves the guest to the hub, and returns what it finds there.
    private Contents adoptRecovered(Machine machine) throws IOException {
        Contents found = Contents.read(site, machine, "");
        machine.recovered.clear();
        for (String volume : found.volumes().keySet()) {
            byte[] data = site.read(machine.name + "/" + volume);
            SimulatedFile model = new SimulatedDrive("model").sparseFile(data.length);
            model.write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
            machine.recovered.put(volume, model);
        }
        machine.recordState();
        return found;
    }

    void failBackIfOnHub(Machine machine) throws IOException {
        if (machine.isOnHub()) {
            failBack(machine);
        }
    }

    void failBack(Machine machine) throws IOException {
        history.trace("failback of " + machine.name);
        SourceHost deposed = machine.source;
        prepareTarget(machine);
        SourceHost target = machine.source;
        Contents before = Contents.of(target.disks);
        machine.recordState(before);
        target.link.heal();
        target.link.setRate(choose("rate", List.of(32 << 10, 1 << 30)));
        // The guest on the hub keeps working during the copy.
        try (BlockDevice _ = site.connect(machine.name + "/" + machine.recovered.firstKey())) {
            if (random.nextInt(5) == 0 && operator.attempt("hub-return", machine, "force", true)) {
                history.trace("the agent will update the replica");
            } else {
                site.execute("hub-return", machine.name);
            }
            for (int round = 0; round < 3; round++) {
                machine.work();
                passUpTo(3);
                operator.followAdvice(machine);
            }
        }
        if (target.hasGuest) {
            if (site.within(Duration.ofSeconds(30), () -> operator.isProtected(machine))) {
                Invariant.WRITER.require(!machine.writeAsStray(target), "the deposed guest writes after the failback");
            }
            target.hasGuest = false;
        }
        interrupt(machine);
        operator.followAdviceUntil(machine, "does not fail back", () -> operator.isProtected(machine));
        Contents.of(target.disks)
                .requireEqual(before.overwrittenBy(machine.contents()), Invariant.DATA, "the failback's target");
        // The agent is already creating points, which also have the disks and the growth that the failover lacked.
        Set<String> returned = Set.copyOf(machine.recovered.keySet());
        machine.recovered.clear();
        machine.recordState();
        if (target == deposed && !machine.mayNeedConsent) {
            checkOverwrittenDataIsKept(machine, before, returned);
        }
        operator.protect(machine);
    }

    /// A recovery point must have what the failback has overwritten, unless space has become short.
    private void checkOverwrittenDataIsKept(Machine machine, Contents overwritten, Set<String> volumes)
            throws IOException {
        for (String point : machine.points.list().reversed()) {
            Contents found = machine.points.read(point);
            if (found != null && volumes.stream().allMatch(it -> found.agrees(overwritten, it))) {
                return;
            }
        }
        Invariant.DATA.require(machine.points.isShortOfSpace, "the failback has erased the only copy of some writes");
    }

    /// Starts the agent of the old host or of a new one, with a disk for each recovered volume. A blank disk has no
    /// token, so it permits a request for consent.
    private void prepareTarget(Machine machine) throws IOException {
        if (random.nextInt(3) == 0) {
            history.trace("to a new host");
            killIfRunning(machine.source);
            machine.formerHosts.add(machine.source);
            machine.source = site.addSource(machine.name, 0);
            machine.detached.clear();
        }
        SourceHost target = machine.source;
        for (var volume : machine.recovered.entrySet()) {
            SimulatedFile disk = target.disks.get(volume.getKey());
            if (disk == null || disk.size() < volume.getValue().size()) {
                killIfRunning(target);
                target.blankDisk(volume.getKey(), listedBytes(machine, volume.getKey()));
                machine.detached.remove(volume.getKey());
                machine.mayNeedConsent = true;
            }
        }
        for (SimulatedFile disk : target.disks.values()) {
            disk.flush();
        }
        if (!target.isRunning()) {
            target.start();
        }
    }

    private long listedBytes(Machine machine, String name) throws IOException {
        for (JsonNode volume : site.status(machine.name).path("volumes")) {
            if (volume.path("name").asString().equals(name)) {
                return volume.path("bytes").asLong();
            }
        }
        throw new AssertionError(Invariant.TRUTH + ": the status lacks the recovered volume " + name);
    }

    private static void killIfRunning(SourceHost host) throws IOException {
        if (host.isRunning()) {
            host.kill();
        }
        host.hasGuest = false;
    }

    private void interrupt(Machine machine) throws IOException {
        Interruption interruption = choose("interruption", List.of(Interruption.values()));
        switch (interruption) {
            case HUB_DRIVE -> site.drive.stopAfter(random.nextInt(50));
            case HUB_SPACE -> {
                history.machines.forEach(each -> each.points.isShortOfSpace = true);
                site.drive.setFreeBytes(random.nextInt(100_000));
            }
            case SOURCE_DRIVE ->
                machine.source.drive.set(choose("fault", List.of(Fault.FAILS_WRITES, Fault.FAILS_FLUSH)));
            default -> {}
        }
        passUpTo(10);
        switch (interruption) {
            case NONE -> {}
            case HUB_SPACE -> operator.provideSpace();
            case LINK -> {
                machine.source.link.setRate(0);
                passUpTo(5);
                machine.source.link.cut();
            }
            case AGENT, SOURCE_DRIVE -> {
                machine.source.kill();
                machine.source.drive.set(Fault.NONE);
                machine.source.drive.cutPower(random);
                machine.source.start();
            }
            case HUB, HUB_DRIVE -> {
                site.killHub(chance("power cut"));
                operator.startHub();
            }
        }
        machine.source.link.heal();
    }
}
