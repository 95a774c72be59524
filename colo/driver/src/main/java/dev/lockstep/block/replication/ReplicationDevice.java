package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Drainable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.WriteOnlyCapable;
import dev.lockstep.block.graph.WriteTracker;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The device of one `replication` node. Its behaviour depends on its mode and on the stage that
/// [Replication] has set.
public final class ReplicationDevice extends FilterDevice implements Drainable, WriteTracker, WriteOnlyCapable {
    /// The role of a node.
    public enum Mode {
        /// Forwards writes to the secondary.
        PRIMARY,
        /// Exposes the disk as of the last checkpoint, and stores its guest's writes separately.
        SECONDARY
    }

    /// @param error the fault and its remedy, or null
    record State(Stage stage, @Nullable String error) {}

    private final Gate file;
    private final Mode mode;
    private final String topId;
    private final Duration timeout;
    private final AtomicReference<State> state =
            new AtomicReference<>(new State(Stage.NEW, "replication has not been started"));

    private volatile boolean wasWritten;
    private volatile @Nullable Role role;
    private volatile Consumer<State> listener = _ -> {};

    /// @param topId the node that the guest of a secondary uses; empty for a primary
    /// @param timeout how long a primary waits for a request to its replica
    ReplicationDevice(Gate file, Mode mode, String topId, Duration timeout) {
        super(file);
        this.file = file;
        this.mode = mode;
        this.topId = topId;
        this.timeout = timeout;
    }

    /// Called before the node leaves [Stage#NEW]. The listener receives each new state, and must not block.
    void attach(Role role, Consumer<State> listener) {
        this.listener = listener;
        this.role = role;
    }

    @Nullable
    Role role() {
        return role;
    }

    Gate file() {
        return file;
    }

    Duration timeout() {
        return timeout;
    }

    State state() {
        return Objects.requireNonNull(state.get());
    }

    Mode mode() {
        return mode;
    }

    String topId() {
        return topId;
    }

    Stage stage() {
        return state().stage();
    }

    @Override
    public boolean isTracking() {
        return stage().isStarted();
    }

    @Override
    public boolean isWriteOnly() {
        return mode == Mode.PRIMARY;
    }

    void enter(Stage stage, @Nullable String error) {
        State next = new State(stage, error);
        if (!next.equals(state.getAndSet(next))) {
            listener.accept(next);
        }
    }

    /// Enters a stage with an error, unless the node has left the stage `from`.
    void move(Stage from, Stage to, String error) {
        State next = new State(to, error);
        State before = state.getAndUpdate(now -> now.stage() == from ? next : now);
        if (before.stage() == from && !before.equals(next)) {
            listener.accept(next);
        }
    }

    /// Clears the error of a running primary. The listener is called in any case, because the disk is now redundant.
    void reportInSync() {
        State next = new State(Stage.RUNNING, null);
        if (next.equals(state.updateAndGet(now -> now.stage() == Stage.RUNNING ? next : now))) {
            listener.accept(next);
        }
    }

    /// Whether the guest has written since the node was opened.
    boolean wasWritten() {
        return wasWritten;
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
        ByteBuffer data = mode == Mode.PRIMARY
                ? ByteBuffer.allocate(source.remaining()).put(source).flip()
                : source;
        pass(() -> child.write(offset, data, flags));
        if (role instanceof Primary primary) {
            primary.offerSample(offset, data.array());
        }
        source.position(source.limit());
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        if (!(role instanceof Primary primary) || stage() != Stage.RUNNING) {
            return null;
        }
        noteWrite(offset, source.remaining());
        // The request may outlive its caller's wait.
        ByteBuffer data =
                ByteBuffer.allocate(source.remaining()).put(source.duplicate()).flip();
        Pending started = child.startWriteNow(record, offset, data);
        if (started == null) {
            return null;
        }
        return () -> {
            primary.await(started, record.isComplete());
            primary.offerSample(offset, data.array());
        };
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
        if (mode == Mode.SECONDARY || stage() == Stage.RUNNING) {
            pass(child::flush);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return isReadable() && child.readNow(offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return wasWritten && isReadable() && child.writeNow(offset, source);
    }

    @Override
    public void beginDrain() {
        if (role instanceof Primary primary) {
            primary.beginDrain();
        }
    }

    @Override
    public void endDrain() {
        if (role instanceof Primary primary) {
            primary.endDrain();
        }
    }

    @Override
    public void close() throws BlockException {
        Role attached = role;
        if (attached != null) {
            attached.close();
        }
    }

    private void pass(IoAction<BlockException> request) throws BlockException {
        if (role instanceof Primary primary) {
            primary.forward(request);
        } else {
            request.run();
        }
    }

    private boolean isReadable() {
        return mode == Mode.SECONDARY && stage().isServed();
    }

    private void checkReadable(String operation, long offset, long length) throws BlockException {
        if (mode == Mode.PRIMARY) {
            throw refused(operation, offset, length, "a primary's replication node is write-only");
        }
        checkServed(operation, offset, length);
    }

    private void checkWritable(String operation, long offset, long length) throws BlockException {
        checkServed(operation, offset, length);
        noteWrite(offset, length);
    }

    private void noteWrite(long offset, long length) {
        wasWritten = true;
        if (role instanceof Primary primary) {
            primary.dropSamples(offset, length);
        }
    }

    private void checkServed(String operation, long offset, long length) throws BlockException {
        if (!isReadable() && !stage().isStarted()) {
            String cause = stage() == Stage.NEW ? null : state().error();
            throw refused(operation, offset, length, cause == null ? "replication is not running" : cause);
        }
    }

    private BlockException refused(String operation, long offset, long length, String reason) {
        return BlockException.at(Kind.IO, this, operation, offset, length, reason);
    }
}
