package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.HistoryRig.BLOCK_SECTORS;

import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.quorum.HistoryLayout.Shape;
import dev.lockstep.block.quorum.HistoryStateFile.TableFault;
import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.IntStream;

/// The moves of a [QuorumHistory] in which a drive returns wrong data. The checksums decide, so none permits anything.
record HistoryRot(HistoryRig rig, HistoryGuest guest, HistoryOperator operator) {
    /// Makes the quorum healthy, with a checksum for each block.
    void prepare() throws IOException {
        operator.recover();
        // Beside blank children, the rot would be the only data of the disk.
        if (rig.layout.shape() == Shape.EMPTY) {
            guest.writeEveryBlock();
            operator.recover();
        }
    }

    private void rot(HistoryChild child, int sector) throws IOException {
        int version = rig.random.nextInt(4) == 0 ? 0 : ExpectedDisk.ROT;
        operator.affect(child, "rots to version %d in sector %d".formatted(version, sector));
        rig.rotten.add(sector);
        child.storage.image.rot(rig.offset(sector), ExpectedDisk.content(version, 1));
    }

    void rotSector(HistoryChild child) throws IOException {
        prepare();
        int sector = rig.random.nextInt(rig.sectors());
        rot(child, sector);
        if (rig.random.nextBoolean()) {
            HistoryGuest.read(rig.server().disk, sector, sector + 1);
        } else if (rig.layout.shape() != Shape.QCOW2 && rig.random.nextBoolean()) {
            // The checksum of this write to a part of the block must not include the rot.
            guest.write(sector ^ 1, (sector ^ 1) + 1, false, true).run();
            operator.runUpkeep();
        }
    }

    /// Lets a flushed block rot between a crash and the next start.
    void rotAfterCrash(HistoryChild child) throws IOException {
        prepare();
        List<Integer> before = blockVersions();
        writeAndFlush();
        // A power cut may lose the log, with the checksums of the writes since the last upkeep.
        boolean cutsPower = rig.random.nextInt(3) == 0;
        if (cutsPower) {
            operator.runUpkeep();
        }
        List<Integer> flushed = blockVersions();
        rig.killAfter(rig.random.nextInt(10) - 1);
        guest.anyWrite().run();
        rig.killAfter(-1);
        List<Integer> crashed = blockVersions();
        operator.stop();
        if (cutsPower) {
            operator.cutPower(rig.random.nextBoolean());
        }
        rotFlushedBlock(child, before, flushed, crashed);
        operator.start();
        endRot();
    }

    void writeAndFlush() {
        guest.sendSeveral();
        guest.anyWrite().run();
        guest.flush().run();
        operator.flush();
    }

    /// Returns a hash of each block of the first child.
    List<Integer> blockVersions() {
        SimulatedFile image = rig.children.getFirst().storage.image;
        return IntStream.range(0, rig.sectors() / BLOCK_SECTORS)
                .mapToObj(it -> Arrays.hashCode(image.peek(rig.offset(it * BLOCK_SECTORS), ChecksumFile.BLOCK_BYTES)))
                .toList();
    }

    /// Lets a block rot that has not been written since the flush, preferably one that the flush has covered.
    /// The lists are [#blockVersions]: before the writes, after their flush, and at the crash.
    void rotFlushedBlock(HistoryChild child, List<Integer> before, List<Integer> flushed, List<Integer> crashed)
            throws IOException {
        List<Integer> resting = IntStream.range(0, flushed.size())
                .filter(it -> flushed.get(it).equals(crashed.get(it)) && isAtRest(it))
                .boxed()
                .toList();
        List<Integer> written = resting.stream()
                .filter(it -> it >= before.size() || !before.get(it).equals(flushed.get(it)))
                .toList();
        int block = rig.any(written.isEmpty() || rig.random.nextInt(4) == 0 ? resting : written);
        rot(child, block * BLOCK_SECTORS + rig.random.nextInt(BLOCK_SECTORS));
    }

    private boolean isAtRest(int block) {
        return IntStream.range(0, BLOCK_SECTORS).allMatch(it -> rig.expected.isAtRest(block * BLOCK_SECTORS + it));
    }

    /// Lets either a read or the upkeep meet the rot first.
    void endRot() throws IOException {
        if (rig.random.nextBoolean()) {
            operator.runUpkeep();
        }
        guest.readEverything();
        operator.recover();
    }

    /// Damages one copy of the checksums. The server reads it once a restart has emptied its cache.
    void damageTable() throws IOException {
        operator.recover();
        Map<String, HistoryStateFile> copies = new HistoryChecks(rig).tableCopies();
        String name = rig.any(copies.keySet().stream().sorted().toList());
        TableFault fault = rig.any(List.of(TableFault.values()));
        rig.log.add("the checksums of %s have the fault %s".formatted(name, fault));
        operator.faultyTable = Objects.requireNonNull(copies.get(name));
        operator.faultyTable.beginFault(fault);
        if (rig.random.nextBoolean()) {
            operator.stopOrKill();
            operator.start();
        }
        guest.sendSeveral(rig.server()::runUpkeepRound);
        guest.readEverything();
    }

    /// Lets a drive return zeroes for its image and its state file for a while. It still stores what is written.
    void returnZeroes(HistoryChild child) throws IOException {
        prepare();
        operator.affect(child, "returns only zeroes");
        boolean restarts = rig.random.nextBoolean();
        if (restarts) {
            operator.stopOrKill();
        }
        child.storage.setReturnsZeroes(true);
        if (restarts) {
            operator.start();
        }
        // It fails when a repair does not read back.
        operator.disable(child, "may fail");
        guest.readEverything();
        guest.sendSeveral(rig.server()::runUpkeepRound);
        guest.readEverything();
        operator.recover();
    }
}
