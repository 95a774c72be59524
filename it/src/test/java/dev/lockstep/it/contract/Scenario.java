package dev.lockstep.it.contract;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.it.contract.Cell.Damage;
import dev.lockstep.it.contract.Cell.Kind;
import dev.lockstep.it.contract.Cell.Operation;
import dev.lockstep.it.contract.Cell.Part;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.QmpException;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import java.util.SequencedMap;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.IntStream;

/// Runs cells of one row on the same disk, and holds them to each [Clause]. Each cell ends with a repaired disk.
///
/// The disk lies within one region of the write-intent bitmap, and is written shortly before the damage. That is the
/// hard case, in which a crash leaves the checksums in doubt.
final class Scenario implements Redundancy.Judge, Closeable {
    static final int BLOCK = 4096;

    /// The offset of the block that damage to the data hits.
    static final int DAMAGED = 2 * BLOCK;

    /// The offset of a block that is written after the damage.
    private static final int LATER = 4 * BLOCK;

    /// The offset of a block whose write before a crash may be durable only in the redo log.
    private static final int LOGGED = 6 * BLOCK;

    private static final int SIZE = 8 * BLOCK;

    /// The limits that the cell has needed.
    final Set<Limit> limits = EnumSet.noneOf(Limit.class);

    private Cell cell;
    private boolean isCreated;
    private final Random random;
    private final Redundancy disk;
    /// The two newest snapshots.
    private final SequencedMap<Nonce, byte[]> snapshots = new LinkedHashMap<>();

    /// What a power cut may take from each copy.
    private final Map<Integer, UnsyncedChecksums> unsynced = new LinkedHashMap<>();

    private byte[] content = new byte[SIZE];
    private byte[] checkpoint = content;
    private final Injury injury;
    private String lastRefusal = "none";

    Scenario(Cell cell, Path directory, ArbiterOptions arbiter) {
        this.cell = cell;
        random = Seeds.scrambled(Seeds.get() * 31 + cell.toString().hashCode());
        disk = cell.kind().isQuorum()
                ? new Quorum(cell, directory, this)
                : new Nodes(cell, directory, this, arbiter).withRedoLog();
        injury = new Injury(cell, disk, random);
    }

    void run(Cell next) throws Exception {
        cell = next;
        limits.clear();
        lastRefusal = "none";
        if (!isCreated) {
            create();
            isCreated = true;
        }
        prepare();
        operate();
        checkReads();
        checkSnapshots();
        write(LATER + BLOCK, BLOCK, WriteFlag.DURABLE);
        if (!isRollback() && !waives(Clause.NO_ROLLBACK)) {
            checkGoodCopy();
        }
        repair();
        checkReads();
        injury.close();
    }

    private void create() throws Exception {
        for (int copy : disk.copies()) {
            disk.createImage(copy, SIZE);
        }
        disk.create();
        write(0, SIZE, WriteFlag.DURABLE);
        // A clean stop stores the checksums, clears the bitmap and changes the state.
        if (cell.has(Damage.OLDER, Damage.DROPPED_WRITE) && !cell.has(Part.DATA, Part.JOURNAL)) {
            disk.stop(disk.copies());
            injury.remember();
            disk.start();
            disk.recover();
        }
    }

    private void restoreRoles() {
        if (disk instanceof Nodes nodes) {
            retry("the first roles", () -> {
                nodes.switchover(0);
                nodes.recover();
                return true;
            });
        }
    }

    private void prepare() throws Exception {
        restoreRoles();
        write(0, SIZE, WriteFlag.DURABLE);
        // With durable checksums, an older version of a block matches them after the crash.
        if (cell.has(Part.DATA)
                && cell.has(Operation.CRASH, Operation.CRASH_OF_ALL, Operation.KILL_OF_ALL)
                && random.nextBoolean()) {
            disk.stop(disk.copies());
            disk.start();
            disk.recover();
            restoreRoles();
        }

        // Snapshots are the most expensive part of a cell.
        if (cell.kind().hasMembers()
                && (snapshots.isEmpty()
                        ? cell.has(Part.DATA, Part.JOURNAL, Operation.REVERT)
                        : cell.has(Part.DATA) && random.nextBoolean())) {
            snapshot();
        }
        if (cell.has(Part.DATA) || (cell.has(Part.JOURNAL) && cell.kind().hasMembers())) {
            injury.remember();
        }
        if (cell.kind().hasMembers() && cell.has(Part.JOURNAL)) {
            snapshot();
        }
        if (cell.kind().hasCheckpoints()) {
            command(nodes()::checkpoint);
            checkpoint = content.clone();
            if (cell.has(Part.JOURNAL)) {
                injury.remember();
            }
        }
        snapshots.keySet().forEach(id -> nodes().awaitSnapshot(id));
        if (cell.has(Operation.CRASH, Operation.CRASH_OF_PEER, Operation.CRASH_OF_ALL)) {
            for (int copy : disk.copies()) {
                unsynced.put(copy, disk.watchChecksums(copy));
            }
        }
        write(0, BLOCK, WriteFlag.DURABLE);
        // Rot and read errors may hit a block that the snapshot or the checkpoint still shares with the disk.
        if (cell.has(Damage.OLDER, Damage.DROPPED_WRITE) || random.nextBoolean()) {
            write(DAMAGED, BLOCK, WriteFlag.DURABLE);
        }
    }

    private void operate() throws Exception {
        if (!cell.stopsHost()) {
            injury.inflict();
        }
        switch (cell.then()) {
            case READ -> checkStandbyGuest();
            case PARTIAL_WRITE -> write(DAMAGED + 512, 512, WriteFlag.DURABLE);
            case RESTART -> {
                disk.stop(disk.copies());
                injury.inflict();
                disk.start();
            }
            case CRASH -> crash(List.of(cell.victim()));
            case CRASH_OF_PEER -> crash(List.of(1 - cell.victim()));
            case CRASH_OF_ALL, KILL_OF_ALL -> crash(disk.copies());
            case RESYNC, RESTART_ALONE -> {
                disk.stop(List.of(1));
                write(LATER, BLOCK, WriteFlag.DURABLE);
                // The dropped write is that of the mark. The stop has writes of its own.
                boolean stopsFirst = cell.has(Operation.RESTART_ALONE) && !cell.has(Damage.DROPPED_WRITE);
                if (stopsFirst) {
                    disk.stop(List.of(0));
                }
                injury.inflict();
                if (cell.has(Operation.RESTART_ALONE) && !stopsFirst) {
                    disk.stop(List.of(0));
                }
                disk.start();
                awaitResync();
            }
            case SWITCHOVER -> command(() -> nodes().switchover(1));
            case RESIZE -> {
                command(() -> disk.grow(2 * SIZE));
                content = Arrays.copyOf(content, 2 * SIZE);
                write(SIZE, BLOCK, WriteFlag.DURABLE);
            }
            case REVERT -> {
                if (cell.kind().hasMembers()) {
                    revert();
                } else {
                    rollBack();
                }
            }
            case REPAIR -> {
                write(LATER, BLOCK, WriteFlag.DURABLE);
                repair();
            }
        }
    }

    /// Lets a resync meet the damage before a client's read can repair it.
    private void awaitResync() throws Exception {
        if (!cell.has(Damage.NO_SPACE) && Files.exists(disk.image(cell.victim()))) {
            disk.recover();
        }
    }

    /// Kills some nodes. In a power cut, they lose unsynced checksums, and one loses the unsynced writes to its image.
    private void crash(List<Integer> copies) throws Exception {
        Path loser = disk.image(copies.get(random.nextInt(copies.size())));
        byte[] flushed = Arrays.copyOfRange(content, LATER, LATER + BLOCK);
        Redundancy.Step cut = () -> {
            if (cell.has(Operation.KILL_OF_ALL) || rollsBackOnlySurvivor()) {
                write(LATER, BLOCK, WriteFlag.NONE);
                cutPower(copies);
            } else {
                writeAndLose(loser, LATER, WriteFlag.NONE, () -> cutPower(copies));
            }
        };
        if (cell.has(Operation.KILL_OF_ALL) || snapshots.isEmpty()) {
            cut.run();
        } else {
            writeAndLose(loser, LOGGED, WriteFlag.DURABLE, cut);
        }
        for (Map.Entry<Integer, UnsyncedChecksums> entry : unsynced.entrySet()) {
            try (UnsyncedChecksums checksums = entry.getValue()) {
                if (copies.contains(entry.getKey())) {
                    checksums.lose(random);
                }
            }
        }
        unsynced.clear();
        injury.inflict();
        disk.start();
        if (random.nextBoolean()) {
            awaitResync();
        }
        boolean survives = copies.size() == 1 && (cell.has(Operation.CRASH) || cell.kind().copies > 2);
        request(() -> {
            if (Arrays.equals(flushed, DiskModel.read(disk.client(), LATER, BLOCK))) {
                if (survives) {
                    breach(Clause.UNFLUSHED_WRITE, "an acknowledged write is lost");
                }
                System.arraycopy(flushed, 0, content, LATER, BLOCK);
            }
        });
    }

    /// Whether the damage takes the unflushed write from the member that replaces the crashed primary. If the power cut
    /// took it too, both copies of the block would have a fault, and `EIO` would be the right answer.
    private boolean rollsBackOnlySurvivor() {
        return cell.equals(new Cell(Kind.MEMBERS_2, Damage.OLDER, Part.DATA, Role.SECONDARY, Operation.CRASH_OF_PEER));
    }

    /// Writes a block, runs a power cut, and undoes the write in an image that has not been synced meanwhile.
    private void writeAndLose(Path image, int offset, Set<WriteFlag> flags, Redundancy.Step cut) throws Exception {
        byte[] before = Arrays.copyOfRange(content, offset, offset + BLOCK);
        try (FaultyDrive syncs = new FaultyDrive(FaultyDrive.Kind.COUNT_SYNCS, image, 0)) {
            write(offset, BLOCK, flags);
            cut.run();
            if (syncs.end() == 0) {
                Injury.overwrite(image, offset, before);
            }
        }
    }

    private void cutPower(List<Integer> copies) throws Exception {
        Path hosts = copies.size() == 1 ? disk.host(copies.getFirst()) : disk.directory.resolve("?");
        try (var _ = new FaultyDrive(FaultyDrive.Kind.POWERLESS, hosts.resolve("*"), 0)) {
            disk.crash(copies);
        }
    }

    private void snapshot() throws Exception {
        command(() -> snapshots.put(nodes().snapshot(), content.clone()));
        if (snapshots.size() > 2) {
            nodes().deleteSnapshot(
                            Objects.requireNonNull(snapshots.pollFirstEntry()).getKey());
        }
    }

    private void revert() throws Exception {
        snapshot();
        write(DAMAGED, BLOCK, WriteFlag.DURABLE);
        for (Map.Entry<Nonce, byte[]> snapshot :
                List.copyOf(snapshots.entrySet()).reversed()) {
            command(() -> nodes().revert(snapshot.getKey()));
            content = snapshot.getValue().clone();
            checkReads();
        }
    }

    private void rollBack() throws Exception {
        if (!cell.has(Damage.NO_SPACE)) {
            write(DAMAGED, BLOCK, WriteFlag.DURABLE);
        }
        if (!nodes().isInSync()) {
            breach(Clause.REVERTIBLE, "the secondary has left the pair");
            return;
        }
        cutPower(List.of(0));
        try {
            nodes().rollBack();
            content = checkpoint.clone();
        } catch (QmpException e) {
            breach(Clause.REVERTIBLE, e.description());
        }
        disk.start();
    }

    /// Runs an operator's command. It may be rejected because of the damage, but must work after the repair.
    private void command(Redundancy.Step command) throws Exception {
        try {
            command.run();
        } catch (IOException e) {
            lastRefusal = e.toString();
            injury.freeSpace();
            retry("the command", () -> {
                disk.recover();
                disk.repair();
                command.run();
                return true;
            });
        }
    }

    /// A copy can leave between the status and a command, because it has only now met the damage.
    private void retry(String what, Callable<Boolean> attempt) {
        Redundancy.until(what, () -> {
            try {
                return attempt.call();
            } catch (IOException e) {
                lastRefusal = e.toString();
                return false;
            }
        });
    }

    private void repair() throws Exception {
        injury.freeSpace();
        if (waives(Clause.NO_ROLLBACK)) {
            disk.recover();
            checkReads();
        }
        retry("a verification without faults", () -> {
            disk.recover();
            if (disk.verify()) {
                return true;
            }
            disk.repair();
            return false;
        });
        for (int copy : disk.copies()) {
            imageFault(copy).ifPresent(it -> breach(Clause.TRUE_STATUS, it));
        }
        retry("the snapshots on every member", () -> {
            boolean complete = snapshots.keySet().stream().allMatch(id -> checkSnapshot(id) == cell.kind().copies);
            if (!complete) {
                disk.repair();
            }
            return complete;
        });
    }

    private void write(int offset, int length, Set<WriteFlag> flags) throws Exception {
        byte[] data = BlockDeviceContract.randomBytes(random, length);
        request(() -> disk.client().write(offset, ByteBuffer.wrap(data), flags));
        System.arraycopy(data, 0, content, offset, length);
    }

    /// Runs a client's request. If a limit lets it fail, it must work after the repair.
    private void request(Redundancy.Step request) throws Exception {
        try {
            request.run();
        } catch (BlockException e) {
            breach(Clause.NO_ERROR, e.getMessage());
            injury.freeSpace();
            disk.disconnect();
            if (!isRollback()) {
                disk.recover();
            }
            if (waives(Clause.NO_ROLLBACK)) {
                restoreBackup();
            }
            repeat(request);
        }
    }

    private void repeat(Redundancy.Step request) throws Exception {
        try {
            request.run();
        } catch (BlockException e) {
            breach(Clause.GOOD_COPY, e.getMessage());
            restoreBackup();
            request.run();
        }
    }

    private boolean isRollback() {
        return cell.has(Operation.REVERT) && cell.kind().isPair();
    }

    /// Writes the data again after a limit has cost some. The snapshots may share the loss.
    private void restoreBackup() throws Exception {
        retry("the restore", () -> {
            disk.disconnect();
            disk.client().write(0, ByteBuffer.wrap(content), WriteFlag.DURABLE);
            return true;
        });
        snapshots.clear();
    }

    private void checkReads() throws Exception {
        request(() -> {
            byte[] found = DiskModel.read(disk.client(), 0, content.length);
            Optional<String> wrong = difference("the disk", content, found);
            if (wrong.isPresent()) {
                breach(isRolledBack(found) ? Clause.NO_ROLLBACK : Clause.RIGHT_DATA, wrong.get());
                restoreBackup();
            }
        });
    }

    private boolean isRolledBack(byte[] found) {
        byte[] earlier = Arrays.copyOf(checkpoint, found.length);
        return waives(Clause.NO_ROLLBACK)
                && IntStream.range(0, found.length)
                        .allMatch(at -> found[at] == content[at] || found[at] == earlier[at]);
    }

    private void checkSnapshots() {
        for (Nonce id : snapshots.keySet()) {
            if (checkSnapshot(id) == 0) {
                breach(Clause.REVERTIBLE, "no member can read the snapshot");
            }
        }
    }

    /// Returns how many members can read a snapshot.
    private int checkSnapshot(Nonce id) {
        int readable = 0;
        for (int copy : disk.copies()) {
            Optional<byte[]> found = nodes().readSnapshot(copy, id);
            if (found.isPresent()) {
                checkData(
                        "the snapshot on " + Redundancy.name(copy),
                        Objects.requireNonNull(snapshots.get(id)),
                        found.get());
                readable++;
            }
        }
        return readable;
    }

    /// In `colo` mode, the secondary has a client of its own, which sees the checkpoint.
    private void checkStandbyGuest() throws IOException {
        if (cell.has(Kind.PAIR_COLO)) {
            try (RemoteDevice guest = nodes().connect(1)) {
                checkData("the checkpoint", checkpoint, DiskModel.read(guest, 0, SIZE));
            } catch (BlockException e) {
                breach(Clause.REVERTIBLE, e.getMessage());
            }
        }
    }

    private void checkData(String what, byte[] expected, byte[] found) {
        difference(what, expected, found).ifPresent(it -> breach(Clause.RIGHT_SNAPSHOT, it));
    }

    /// A good copy may still be catching up with other blocks, but never loses the one that the damage has hit.
    private void checkGoodCopy() throws IOException {
        for (int copy : disk.copies()) {
            if (copy != cell.victim()
                    && Arrays.equals(
                            content,
                            DAMAGED,
                            DAMAGED + BLOCK,
                            Files.readAllBytes(disk.image(copy)),
                            DAMAGED,
                            DAMAGED + BLOCK)) {
                return;
            }
        }
        if (imageFault(cell.victim()).isPresent()) {
            breach(Clause.GOOD_COPY, "no image has the damaged block");
        }
    }

    private Optional<String> imageFault(int copy) {
        String what = "the image of " + Redundancy.name(copy);
        try {
            return difference(what, content, Files.readAllBytes(disk.image(copy)));
        } catch (IOException e) {
            return Optional.of(what + " is unreadable: " + e);
        }
    }

    private static Optional<String> difference(String what, byte[] expected, byte[] found) {
        int at = Arrays.mismatch(expected, found);
        return at < 0 ? Optional.empty() : Optional.of("%s is wrong in block %d".formatted(what, at / BLOCK));
    }

    @Override
    public boolean waives(Clause clause) {
        return Limit.waiving(clause, cell).isPresent();
    }

    @Override
    public void repairDrive() {
        injury.close();
    }

    @Override
    public void breach(Clause clause, String detail) {
        limits.add(Limit.waiving(clause, cell).orElseThrow(() -> new AssertionError(clause + ": " + detail)));
    }

    private Nodes nodes() {
        return (Nodes) disk;
    }

    String damagedPlace() {
        return String.valueOf(injury);
    }

    @Override
    public void close() throws IOException {
        injury.close();
        unsynced.values().forEach(UnsyncedChecksums::close);
        disk.close();
    }

    @Override
    public String toString() {
        return "last refusal: " + lastRefusal + disk;
    }
}
