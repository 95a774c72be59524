package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Drainable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.WriteOnlyCapable;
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

/// The device of one `replication` node. Its behaviour depends on its mode and on the stage that
/// [Replication] has set.
public final class ReplicationDevice extends FilterDevice implements Drainable, WriteTracker, WriteOnlyCapable {
    /// How long a graph change waits for an unresponsive replica: half of the drain time-out.
    private static final int ANSWER_SECONDS = 5;

    /// The role of a node.
    public enum Mode {
        /// Forwards writes to the secondary.
        PRIMARY,
        /// Exposes the disk as of the last checkpoint, and stores its guest's writes separately.
        SECONDARY
    }

    /// The life cycle of a node.
    enum Stage {
        /// Replication has not started, so reads and writes fail.
        NEW,
        RUNNING,
        /// Ended without a failover.
        STOPPED,
        /// Promoted by a failover.
        PROMOTED,
        /// Promoted, but the commit failed. The guest continues on the active and hidden disks.
        UNCOMMITTED
    }

    private interface Request {
        void run() throws BlockException;
    }

    private final Gate file;
    private final Mode mode;
    private final String topId;

    /// One latch for each drain in progress.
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

    @Override
    public boolean isWriteOnly() {
        return mode == Mode.PRIMARY;
    }

    /// Enters a stage and clears the recorded failure.
    void enter(Stage next) {
        failure.set(null);
        stage = next;
    }

    /// Returns the first error in this stage, or null.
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

    /// A primary ignores [WriteFlag#FAST].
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

    /// A replica that hangs must not block a graph change, such as its own removal.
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
                "the replica did not respond for %d s during a graph change; add it again".formatted(ANSWER_SECONDS)));
    }

    /// Runs a request. A primary records a failure instead of passing it to the guest.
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
            throw refused(operation, offset, length, "a primary's replication node is write-only");
        }
        checkWritable(operation, offset, length);
    }

    private void checkWritable(String operation, long offset, long length) throws BlockException {
        if (!isReadable() && stage != Stage.RUNNING) {
            throw refused(operation, offset, length, "replication is not running");
        }
    }

    private BlockException refused(String operation, long offset, long length, String reason) {
        return BlockException.at(Kind.IO, this, operation, offset, length, reason);
    }
}
