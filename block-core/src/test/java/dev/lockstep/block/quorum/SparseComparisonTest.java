package dev.lockstep.block.quorum;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class SparseComparisonTest {
    private static final int BLOCK_BYTES = 4096;
    private static final int SIZE = 32 << 20;

    private final AtomicLong readBytes = new AtomicLong();

    @Test
    void a_comparison_reads_the_data_of_any_child_and_not_the_holes_around_it() throws BlockException {
        List<SimulatedFile> files = Stream.of("a", "b", "c")
                .map(name -> new SimulatedDrive(name).sparseFile(SIZE))
                .toList();
        var children = files.stream().map(this::countReads).toList();
        try (var quorum = new QuorumDevice("q", AdmissionFixture.REPAIR, children, _ -> {})) {
            assertEquals(0, quorum.verify(false, null, (_, _) -> {}));
            quorum.write(1 << 20, block(), WriteFlag.DURABLE);
            quorum.write(10 << 20, block(), WriteFlag.DURABLE);
            files.getLast().write(20 << 20, block(), WriteFlag.NONE);
            readBytes.set(0);

            assertEquals(0, quorum.verify(true, null, (_, _) -> {}));

            // Each child supplies three blocks, and the repaired block is read back.
            assertEquals((3L * files.size() + 1) * BLOCK_BYTES, readBytes.get());
            assertEquals(0, DiskModel.read(files.getLast(), 20 << 20, 1)[0]);
        }
    }

    private static ByteBuffer block() {
        return AdmissionFixture.data(1).limit(BLOCK_BYTES);
    }

    private QuorumChild countReads(SimulatedFile file) {
        return new QuorumChild(file.drive().name(), new Gate(new FilterDevice(file) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                readBytes.addAndGet(target.remaining());
                child.read(offset, target);
            }
        }));
    }
}
