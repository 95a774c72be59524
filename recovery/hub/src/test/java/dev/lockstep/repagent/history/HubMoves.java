package dev.lockstep.repagent.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.repagent.site.DirectoryCopy;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// What happens to the hub, its drive and its directory.
final class HubMoves extends Moves {
    HubMoves(HubHistory history) {
        super(history);
    }

    @Override
    List<Move> all() {
        return List.of(
                new Move("hub restart", false, Consent.FORBIDDEN, _ -> restart()),
                new Move("failing hub drive", false, Consent.FORBIDDEN, _ -> failDrive()),
                new Move("full hub drive", true, Consent.FORBIDDEN, this::fillDrive),
                new Move("damaged replica", true, Consent.FORBIDDEN, this::damageReplica),
                new Move("restored directory", true, Consent.FORBIDDEN, this::restoreDirectory),
                new Move("empty mount point", true, Consent.FORBIDDEN, _ -> startWithoutDrive()),
                new Move("wrong backup", true, Consent.PERMITTED, this::restoreOldFailover),
                new Move("damaged journal", true, Consent.FORBIDDEN, this::damageJournal),
                new Move("two hours", true, Consent.FORBIDDEN, _ -> age()),
                new Move("recovery test", true, Consent.FORBIDDEN, this::startTest),
                new Move("flood", true, Consent.FORBIDDEN, this::flood));
    }

    private void restart() throws IOException {
        workOnSources();
        endHub();
        workOnSources();
        operator.startHub();
    }

    private void failDrive() throws IOException {
        if (chance("stops in the middle of a change")) {
            site.drive.stopAfter(random.nextInt(30));
        } else {
            site.drive.set(choose("fault", List.of(Fault.FAILS_WRITES, Fault.FAILS_FLUSH, Fault.DEAD)));
        }
        for (int round = 0; round < 2; round++) {
            workOnSources();
            passUpTo(4);
        }
        site.killHub(chance("power cut"));
        operator.startHub();
    }

    private void fillDrive(Machine machine) throws IOException {
        history.machines.forEach(each -> each.points.isShortOfSpace = true);
        site.drive.setFreeBytes(choose("free bytes", List.of(0, 20_000, 300_000)));
        for (int round = 0; round < 3; round++) {
            machine.rewriteDisk();
            workOnSources();
            passUpTo(10);
        }
        history.check(false);
        if (chance("the hub restarts")) {
            site.killHub(chance("power cut"));
            operator.startHub();
            passUpTo(3);
        }
        operator.provideSpace();
    }

    private void damageReplica(Machine machine) throws IOException {
        operator.protect(machine);
        String volume = choose("volume", List.copyOf(machine.source.disks.keySet()));
        String file = machine.name + "/" + volume + ".raw";
        long block = random.nextInt(Machine.DISK_BYTES / Contents.BLOCK_BYTES);
        long offset = block * Contents.BLOCK_BYTES;
        // Only an allocated block with a checksum can be damaged.
        machine.write(volume, offset, machine.bytes(Contents.BLOCK_BYTES));
        operator.protect(machine);
        site.await(() -> site.status(machine.name).path("uncheckedBytes").asLong() == 0);
        machine.points.damagedBlocks.add(volume + ":" + block);
        if (chance("block " + block + " is unreadable")) {
            site.drive.spoil(file, offset + random.nextInt(Contents.BLOCK_BYTES));
        } else {
            site.drive.rot(file, offset + random.nextInt(Contents.BLOCK_BYTES));
        }
        if (chance("the guest writes to it")) {
            machine.write(volume, offset, machine.bytes(choose("bytes", List.of(512, Contents.BLOCK_BYTES))));
        } else {
            site.execute("hub-verify", machine.name);
        }
        operator.followAdviceUntil(machine, "is not repaired", () -> {
            site.pass(Duration.ofSeconds(3));
            return Contents.read(site, machine, "").equals(machine.contents());
        });
    }

    /// Copies the hub's directory, and restores it after another move. No machine runs on the hub at either time.
    private void restoreDirectory(Machine machine) throws IOException {
        failBackAll();
        operator.protect(machine);
        endHub();
        DirectoryCopy copy = DirectoryCopy.of(site.directory());
        Map<Machine, Map<String, PointAudit.Seen>> seen = new HashMap<>();
        history.machines.forEach(each -> seen.put(each, new LinkedHashMap<>(each.points.seen)));
        operator.startHub();
        operator.protect(machine);
        workOnSources();
        if (chance("another move first")) {
            history.move(machine);
            failBackAll();
        }
        operator.protect(machine);
        passUpTo(30);
        endHub();
        machine.work();
        history.trace("the directory is restored");
        copy.restoreTo(site.directory());
        if (chance("the agent restarts too")) {
            endAgent(machine);
            machine.source.start();
        }
        operator.startHub();
        for (Machine each : history.machines) {
            each.points.seen.clear();
            each.points.seen.putAll(seen.get(each));
            operator.protect(each);
        }
    }

    /// The hub runs on an empty directory once or twice, and then on its own again.
    private void startWithoutDrive() throws IOException {
        failBackAll();
        for (Machine machine : history.machines) {
            operator.protect(machine);
        }
        endHub();
        DirectoryCopy drive = DirectoryCopy.of(site.directory());
        for (int left = choose("empty starts", List.of(1, 2)); left > 0; left--) {
            DirectoryCopy.deleteFiles(site.directory());
            site.startHub();
            for (Machine machine : history.machines) {
                site.awaitState(machine.name, "protected");
                machine.work();
                if (chance("the agent restarts")) {
                    endAgent(machine);
                    machine.source.start();
                }
            }
            endHub();
        }
        drive.restoreTo(site.directory());
        operator.startHub();
        for (Machine machine : history.machines) {
            operator.protect(machine);
        }
    }

    /// Restores a copy in which the machine still runs on the hub, and then the right one.
    private void restoreOldFailover(Machine machine) throws IOException {
        failBackAll();
        history.failovers.loseSource(machine);
        if (chance("the failback was requested")) {
            site.execute("hub-return", machine.name);
        }
        endHub();
        DirectoryCopy outdated = DirectoryCopy.of(site.directory());
        operator.startHub();
        failBackAll();
        endHub();
        DirectoryCopy right = DirectoryCopy.of(site.directory());
        outdated.restoreTo(site.directory());
        machine.work();
        Contents expected = machine.contents();
        operator.startHub();
        site.pass(Duration.ofSeconds(15));
        machine.contents().requireEqual(expected, Invariant.DATA, "the source beside an outdated hub");
        workOnSources();
        endHub();
        right.restoreTo(site.directory());
        operator.startHub();
        operator.protect(machine);
    }

    /// An older file of the journal is missing or damaged, until the operator restores it.
    private void damageJournal(Machine machine) throws IOException {
        operator.protect(machine);
        site.stopHub();
        List<Path> files;
        try (Stream<Path> all = Files.list(site.directory().resolve(machine.name))) {
            files = all.filter(file -> file.getFileName().toString().startsWith("undo-"))
                    .sorted()
                    .toList();
        }
        Path file = machine.pick(files);
        byte[] intact = Files.readAllBytes(file);
        if (chance(file.getFileName() + " of " + files.getLast().getFileName() + " is missing")) {
            Files.delete(file);
        } else {
            byte[] damaged = intact.clone();
            damaged[choose("byte", List.of(20, random.nextInt(intact.length), intact.length - 5))] ^= 1;
            Files.write(file, damaged);
        }
        operator.startHub();
        machine.work();
        operator.followAdviceUntil(machine, "is not replicated beside the damage", () -> operator.isProtected(machine));
        passUpTo(20);
        machine.points.checkReadableBlocks();
        site.stopHub();
        Files.write(file, intact);
        operator.startHub();
        machine.points.check(true);
    }

    /// Lets the hub merge the journal's segments, and may cut its power meanwhile.
    private void age() throws IOException {
        for (Machine machine : history.machines) {
            if (!machine.isOnHub()) {
                operator.protect(machine);
            }
            machine.points.list().stream().filter(point -> point.contains(":")).forEach(machine.points.thinnable::add);
        }
        site.skip(Duration.ofHours(2));
        workOnSources();
        passUpTo(8);
        if (chance("the drive fails")) {
            failDrive();
        }
        site.pass(Duration.ofSeconds(12));
    }

    private void failBackAll() throws IOException {
        for (Machine machine : history.machines) {
            history.failovers.failBackIfOnHub(machine);
        }
    }

    private void startTest(Machine machine) throws IOException {
        if (machine.test != null) {
            operator.endTest(machine);
        }
        String point = machine.pick(machine.points.list());
        Contents expected = machine.points.read(point);
        if (expected != null && expected.unreadable().isEmpty()) {
            site.execute("hub-test", machine.name, "at", point);
            Contents.read(site, machine, "@test").requireEqual(expected, Invariant.DATA, "the recovery test");
            try (BlockDevice disk =
                    site.connect(machine.name + "/" + expected.volumes().firstKey() + "@test")) {
                disk.write(0, ByteBuffer.wrap(machine.bytes(Contents.BLOCK_BYTES)), WriteFlag.NONE);
            }
            machine.test = Contents.read(site, machine, "@test");
        }
    }

    private void flood(Machine machine) throws IOException {
        operator.protect(machine);
        if (chance("during a recovery test")) {
            startTest(machine);
        }
        exceedSpace(machine);
    }
}
