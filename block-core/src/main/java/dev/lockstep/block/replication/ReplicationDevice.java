package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Drainable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.WriteTracker;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// One replicated disk. What it does with a request depends on which side it is and on how far
/// [Replication] has brought it. See the package's description.
public final class ReplicationDevice extends FilterDevice implements Drainable, WriteTracker {
    /// How long a change of the graph waits for a copy that does not answer: half of its patience.
    private static final int ANSWER_SECONDS = 5;

    /// Which side a disk is.
    public enum Mode {
        /// Sends what is written to the other side.
        PRIMARY,
        /// Shows the disk as it was at the last checkpoint, and keeps what is written apart.
        SECONDARY
    }

    /// How far it is.
    enum Stage {
        /// Not started: nothing is there to be read or written.
        NEW,
        RUNNING,
        /// Ended without a failover.
        STOPPED,
        /// A failover has made the secondary a disk of its own.
        PROMOTED,
        /// The same, but its images could not be brought onto the disk. The guest goes on with
        /// them.
        UNCOMMITTED
    }

    private interface Request {
        void run() throws BlockException;
    }

    private final Gate file;
    private final Mode mode;
    private final String topId;

    /// The ends of the drains that go on.
    private final Queue<CountDownLatch> drains = new ConcurrentLinkedQueue<>();

    private final AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();
    private volatile Stage stage = Stage.NEW;

    /// @param topId the node that the guest of a secondary uses; empty for a primary
    ReplicationDevice(Gate file, Mode mode, String topId) {
        super(file);
        this.file = file;
        this.mode = mode;
        this.topId = topId;
    }

    Mode mode() {
        return mode;
    }

    String topId() {
        return topId;
    }

    Stage stage() {
        return stage;
    }

    @Override
    public boolean isTracking() {
        return stage == Stage.RUNNING;
    }

    /// Forgets what went wrong before.
    void enter(Stage next) {
        failure.set(null);
        stage = next;
    }

    /// The first thing that went wrong at this stage, or null.
    @Nullable
    BlockException failure() {
        return failure.get();
    }

    void remember(BlockException cause) {
        failure.compareAndSet(null, cause);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        checkReadable("read", offset, target.remaining());
        child.read(offset, target);
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        checkReadable("extents", offset, length);
        return child.extents(offset, length);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        checkWritable("write", offset, source.remaining());
        pass(() -> child.write(offset, source, flags));
        source.position(source.limit());
    }

    /// A copy is not asked whether it is quick.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        checkWritable("zero", offset, length);
        Set<WriteFlag> asked = mode == Mode.PRIMARY ? WriteFlag.without(flags, WriteFlag.FAST) : flags;
        pass(() -> child.zero(offset, length, asked));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        checkWritable("discard", offset, length);
        pass(() -> child.discard(offset, length));
    }

    @Override
    public void flush() throws BlockException {
        if (mode == Mode.SECONDARY || stage == Stage.RUNNING) {
            pass(child::flush);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return isReadable() && child.readNow(offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return isReadable() && child.writeNow(offset, source);
    }

    /// A copy that hangs must not keep its guest's graph from changing, least of all from being rid
    /// of the copy.
    @Override
    public void beginDrain() {
        CountDownLatch end = new CountDownLatch(1);
        drains.add(end);
        if (mode == Mode.PRIMARY) {
            Thread.startVirtualThread(() -> giveUpUnless(end));
        }
    }

    @Override
    public void endDrain() {
        drains.remove().countDown();
    }

    private void giveUpUnless(CountDownLatch end) {
        try {
            if (end.await(ANSWER_SECONDS, TimeUnit.SECONDS) || file.inFlight() == 0) {
                return;
            }
        } catch (InterruptedException _) {
            return;
        }
        file.fail(new BlockException(
                Kind.TIMEOUT,
                "the copy did not answer for %d s when the graph was to change: add it anew"
                        .formatted(ANSWER_SECONDS)));
    }

    /// A copy that fails never fails the guest of a primary.
    private void pass(Request request) throws BlockException {
        try {
            request.run();
        } catch (BlockException e) {
            if (mode == Mode.SECONDARY) {
                throw e;
            }
            remember(e);
        }
    }

    private boolean isReadable() {
        return mode == Mode.SECONDARY && stage != Stage.NEW;
    }

    private void checkReadable(String operation, long offset, long length) throws BlockException {
        if (mode == Mode.PRIMARY) {
            throw refused(operation, offset, length, "a primary's copy is written to only");
        }
        checkWritable(operation, offset, length);
    }

    private void checkWritable(String operation, long offset, long length) throws BlockException {
        if (!isReadable() && stage != Stage.RUNNING) {
            throw refused(operation, offset, length, "replication does not run");
        }
    }

    private BlockException refused(String operation, long offset, long length, String reason) {
        return BlockException.at(Kind.IO, this, operation, offset, length, reason);
    }
}
