package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.ChildStatus.State.IN_SYNC;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import dev.lockstep.block.quorum.state.HostStates;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;

/// A quorum whose children are larger than what the check reads. The exports report no holes.
abstract class AdmissionFixture {
    static final int SIZE = 10 << 20;
    static final int BYTES = 128 << 10;

    /// An offset that is not compared before the first decision.
    static final int FAR = SIZE - BYTES;

    static final QuorumOptions REPAIR = new QuorumOptions(2, QuorumOptions.ReadPattern.QUORUM, true);
    static final QuorumOptions MIRROR = QuorumOptions.fifo(1);

    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    final List<SimulatedChild> children = new ArrayList<>();
    final AtomicLong requestsLeft = new AtomicLong(Long.MAX_VALUE);
    QuorumDevice quorum;
    String preferred;
    boolean namesState = true;

    /// The host on which the next start runs, which has its own state directory.
    String host = "alpha";

    @AfterEach
    void stop() {
        if (quorum != null) {
            quorum.close();
        }
    }

    SimulatedChild child(Kind kind, String name) throws IOException {
        return new SimulatedChild(kind, directory.resolve(name), SIZE, requestsLeft, Duration.ZERO);
    }

    /// Returns the first child.
    SimulatedChild create(Kind... kinds) throws IOException {
        for (Kind kind : kinds) {
            children.add(child(kind, "c" + children.size()));
        }
        return children.getFirst();
    }

    void start(QuorumOptions options) throws BlockException {
        stop();
        quorum = SimulatedChild.quorum(
                new QuorumSettings(
                        options,
                        true,
                        true,
                        Duration.ofMinutes(1),
                        true,
                        namesState ? directory.resolve("state") : null,
                        preferred,
                        new HostStates(List.of(directory.resolve(host)))),
                children);
    }

    static ByteBuffer data(int value) {
        byte[] bytes = new byte[BYTES];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    void write(long offset, int value) throws BlockException {
        quorum.write(offset, data(value), WriteFlag.DURABLE);
    }

    int read(long offset) throws BlockException {
        return DiskModel.read(quorum, offset, 4096)[0];
    }

    List<State> states() {
        return quorum.status().stream().map(ChildStatus::state).toList();
    }

    void finishUpkeep() {
        for (int idle = 0; idle < 2; ) {
            idle += quorum.upkeep.round(true) ? 0 : 1;
        }
    }

    void assertAllHave(long offset, int value) {
        finishUpkeep();
        states().forEach(it -> assertEquals(IN_SYNC, it));
        children.forEach(it -> assertArrayEquals(data(value).array(), it.image.peek(offset, BYTES)));
    }

    /// Ends the quorum without any further write.
    void kill() {
        requestsLeft.set(-1);
        stop();
        requestsLeft.set(Long.MAX_VALUE);
    }

    void crash() throws IOException {
        byte[] inUse = Files.readAllBytes(directory.resolve("state"));
        stop();
        Files.write(directory.resolve("state"), inUse);
    }
}
