package dev.lockstep.it.contract;

import static dev.lockstep.it.contract.Scenario.BLOCK;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.training.MemoryEtcd;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.it.contract.Cell.Damage;
import dev.lockstep.it.contract.Cell.Kind;
import dev.lockstep.it.contract.Cell.Operation;
import dev.lockstep.it.contract.Cell.Part;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// A drive keeps a write in a power cut, but drops its before-image. [Limit#JOURNAL_TAIL] must end without a scrub.
@Slow
class DroppedJournalIT {
    @ParameterizedTest
    @EnumSource
    void the_snapshot_is_corrected_from_the_other_member(Role role, @TempDir(factory = MemoryTempDir.class) Path drives)
            throws Exception {
        Random random = Seeds.scrambled(Seeds.get());
        byte[] old = BlockDeviceContract.randomBytes(random, 4 * BLOCK);
        byte[] later = BlockDeviceContract.randomBytes(random, BLOCK);
        Cell cell = olderFiles(Part.JOURNAL, role);
        try (MemoryEtcd etcd = new MemoryEtcd(null);
                Nodes nodes = new Nodes(
                        cell,
                        drives.resolve("volume"),
                        new NoLimits(),
                        ArbiterOptions.parse(etcd.url(), null, null, null));
                Injury journal = new Injury(cell, nodes, random);
                Injury checksums = new Injury(olderFiles(Part.CHECKSUMS, role), nodes, random)) {
            for (int copy : nodes.copies()) {
                nodes.createImage(copy, old.length);
            }
            nodes.create();
            nodes.client().write(0, ByteBuffer.wrap(old), WriteFlag.DURABLE);
            Nonce id = nodes.snapshot();
            nodes.awaitSnapshot(id);
            journal.remember();
            checksums.remember();
            nodes.client().write(BLOCK, ByteBuffer.wrap(later), WriteFlag.DURABLE);

            nodes.crash(List.of(cell.victim()));
            journal.inflict();
            checksums.inflict();
            nodes.start();
            nodes.recover();

            Redundancy.until(
                    "the right snapshot",
                    () -> nodes.readSnapshot(cell.victim(), id)
                            .filter(found -> Arrays.equals(old, found))
                            .isPresent());
            assertArrayEquals(later, DiskModel.read(nodes.client(), BLOCK, BLOCK));
        }
    }

    private static Cell olderFiles(Part part, Role role) {
        return new Cell(Kind.MEMBERS_2, Damage.OLDER, part, role, Operation.CRASH);
    }

    private static final class NoLimits implements Redundancy.Judge {
        @Override
        public boolean waives(Clause clause) {
            return false;
        }

        @Override
        public void breach(Clause clause, String detail) {
            throw new AssertionError(clause + ": " + detail);
        }

        @Override
        public void repairDrive() {
            throw new AssertionError("a disk has failed");
        }
    }
}
