package dev.lockstep.block.quorum;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class VerificationTest {
    private static final int BLOCK_BYTES = 4096;
    private static final int STEP_BYTES = Repairer.STEP_BYTES;

    private final AtomicInteger readsInFlight = new AtomicInteger();

    /// Reads of the first step wait for this, which a read of the second step completes.
    private volatile CompletableFuture<Boolean> overlaps = CompletableFuture.completedFuture(false);

    @Test
    void steps_overlap_and_none_is_in_flight_where_a_job_can_pause() throws BlockException {
        var children = Stream.of("a", "b", "c").map(this::child).toList();
        try (var quorum = new QuorumDevice("q", AdmissionFixture.REPAIR, children, _ -> {})) {
            assertEquals(0, quorum.verify(false, null, (_, _) -> {}));
            for (long offset : new long[] {0, STEP_BYTES - BLOCK_BYTES, STEP_BYTES}) {
                quorum.write(offset, AdmissionFixture.data(1).limit(BLOCK_BYTES), WriteFlag.DURABLE);
            }
            overlaps = new CompletableFuture<Boolean>().completeOnTimeout(false, 10, TimeUnit.SECONDS);

            assertEquals(0, quorum.verify(false, null, (_, _) -> assertEquals(0, readsInFlight.get())));

            assertEquals(true, overlaps.join());
        }
    }

    private QuorumChild child(String name) {
        return new QuorumChild(name, new Gate(new FilterDevice(new SimulatedDrive(name).sparseFile(2 * STEP_BYTES)) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                readsInFlight.incrementAndGet();
                boolean _ = offset < STEP_BYTES ? overlaps.join() : overlaps.complete(true);
                child.read(offset, target);
                readsInFlight.decrementAndGet();
            }
        }));
    }
}
