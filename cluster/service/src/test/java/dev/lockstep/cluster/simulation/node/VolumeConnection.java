package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.core.VolumeOwnership;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// A volume as one connection uses it, on the threads of its host. A request whose route ends is sent again.
final class VolumeConnection implements BlockDevice {
    private static final Duration RETRY_PAUSE = Duration.ofMillis(20);

    /// One attempt at a request, on the primary.
    private interface Attempt<T> {
        /// Returns the result; empty if the request must be sent again.
        Optional<T> run(PrimaryPath.Route route) throws IOException, InterruptedException;
    }

    /// Whether a request has completed.
    boolean usedDisk;

    /// Whether unflushed writes of this host were lost while the connection was open.
    boolean lostWrites;

    private final SimulatedVolume volume;
    private final NodeFabric fabric;
    private final Runnable hangUp;
    private final long size;
    private SimulatedVolume.@Nullable Group group;
    private boolean closed;

    VolumeConnection(SimulatedVolume volume, Runnable hangUp) {
        this.volume = volume;
        this.hangUp = hangUp;
        fabric = volume.host.fabric;
        size = volume.size;
    }

    /// Closes the connection from the server's side.
    void hangUp() {
        close();
        hangUp.run();
    }

    @Override
    public void close() {
        closed = true;
        volume.connections.remove(this);
        fabric.signal();
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        target.put(this.<byte[]>execute(PrimaryPath::admitsRead, route -> {
            route.forwardedReads += route.replica.host.equals(volume.host) ? 0 : 1;
            return Optional.of(route.replica.disk.read(offset, length));
        }));
        volume.statistics.done(RequestStatistics.Operation.READ, 1, length, 0);
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return Image.extents(
                execute(
                        PrimaryPath::admitsRead,
                        route -> Optional.of(route.replica.disk.dataBlocks(offset, offset + length))),
                offset,
                length);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        byte[] data = new byte[source.remaining()];
        source.get(data);
        change(Write.of(offset, data), flags);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(new Write(offset, length, Optional.empty()), flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.NONE);
    }

    @Override
    public Capabilities capabilities() {
        return new Capabilities(
                false, Support.EMULATED, Support.NATIVE, Support.NATIVE, 1, false, Image.BLOCK_BYTES, true);
    }

    private void change(Write write, Set<WriteFlag> flags) throws BlockException {
        boolean _ = execute(PrimaryPath::admitsChange, route -> {
            if (!openChannel(route)) {
                return Optional.empty();
            }
            boolean acknowledged = route.path.replicate(Optional.of(write));
            route.forwardedWrites |= !route.replica.host.equals(volume.host);
            return Optional.of(true).filter(_ -> acknowledged);
        });
        volume.unflushed.removeIf(write::overlaps);
        volume.unflushed.add(write);
        volume.statistics.done(RequestStatistics.Operation.WRITE, 1, write.length(), 0);
        if (flags.contains(WriteFlag.FUA)) {
            flush();
        }
    }

    @Override
    public void flush() throws BlockException {
        List<Write> covered = List.copyOf(volume.unflushed);
        boolean _ = execute(PrimaryPath::admitsChange, route -> {
            boolean acknowledged = route.path.replicate(Optional.empty());
            return Optional.of(true)
                    .filter(_ -> acknowledged && route.replica.node().isLossRecorded());
        });
        volume.unflushed.removeAll(covered);
        volume.statistics.done(RequestStatistics.Operation.FLUSH, 1, 0, 0);
    }

    /// Returns whether the connection's group has the write channel. If not, it acquires that for the next attempt.
    private boolean openChannel(PrimaryPath.Route route) throws BlockException, InterruptedException {
        SimulatedVolume.Group own = group == null ? volume.join() : group;
        String host = volume.host.name;
        if (!own.revoked && !route.mayWrite(host)) {
            // The connections of a fenced owner have outdated caches, so they stay revoked if the fence is lifted.
            own.revoked = own.term > 0;
            throw new BlockException(
                    Kind.READ_ONLY, "this host is fenced: the volume accepts writes only from the host of its guest");
        }
        if (own.revoked) {
            throw new BlockException(Kind.DENIED, VolumeOwnership.REVOKED);
        }
        if (group != null && route.writerGroup.equals(Optional.of(own.id))) {
            return true;
        }
        Optional<String> refusal = route.replica.ask(new Order.Acquire(own.id, own.term));
        Optional<Ownership> owner = route.replica.node().owner();
        if (refusal.isEmpty() && owner.filter(it -> it.group().equals(own.id)).isPresent()) {
            own.term = owner.get().term();
            route.writerHost = Optional.of(host);
            route.writerGroup = Optional.of(own.id);
            volume.connections.stream().filter(it -> it.group == null).forEach(it -> it.group = own);
        } else if (own.term > 0) {
            own.revoked |= owner.filter(it -> !it.group().equals(own.id) && it.term() >= own.term)
                    .isPresent();
        }
        return false;
    }

    /// Carries out a request, and repeats it for as long as the volume holds its failure.
    private <T> T execute(Predicate<PrimaryPath> admits, Attempt<T> attempt) throws BlockException {
        Object request = new Object();
        BooleanSupplier abandoned = () -> !volume.supervised || closed || lostWrites || volume.hasLostWrites();
        try {
            while (true) {
                try {
                    return executeOnce(admits, attempt);
                } catch (BlockException e) {
                    if (abandoned.getAsBoolean()
                            || !volume.failureHold().hold(request, e.kind())
                            || (fabric.await(abandoned, FailureHold.RETRY_INTERVAL) && !closed)) {
                        throw e;
                    }
                }
            }
        } finally {
            volume.failureHold().release(request);
        }
    }

    /// Carries out a request, on as many routes as it takes.
    ///
    /// @param admits whether the primary lets the request begin
    private <T> T executeOnce(Predicate<PrimaryPath> admits, Attempt<T> attempt) throws BlockException {
        Deadline deadline = Deadline.after(NodeOptions.CLIENT_TIMEOUT_DEFAULT);
        BooleanSupplier expired = () -> !volume.supervised && deadline.hasPassed();
        while (true) {
            boolean _ = fabric.await(() -> volume.route() != null || closed || expired.getAsBoolean(), Time.UNLIMITED);
            PrimaryPath.Route route = volume.route();
            if (closed) {
                throw new BlockException(Kind.GONE, "volume %s: the client was disconnected".formatted(volume.name));
            } else if (lostWrites || volume.hasLostWrites()) {
                throw new BlockException(
                        Kind.IO, "volume %s: writes that were acknowledged are missing".formatted(volume.name));
            } else if (route == null || expired.getAsBoolean()) {
                throw new BlockException(
                        Kind.TIMEOUT, "volume %s: no node could serve the request".formatted(volume.name));
            } else if (volume.suspect) {
                verifyUnflushed(route, expired);
                continue;
            }
            Optional<T> result = send(route, expired, admits, attempt);
            // A reply in a generation with a loss does not count until the earlier writes have been read back.
            if (result.isPresent() && route.equals(volume.route()) && !volume.suspect && !lostWrites && !closed) {
                usedDisk = true;
                return result.get();
            }
            boolean _ = fabric.await(() -> !volume.isUsable(route), RETRY_PAUSE);
        }
    }

    private void verifyUnflushed(PrimaryPath.Route route, BooleanSupplier expired) throws BlockException {
        List<Write> writes = List.copyOf(volume.unflushed);
        Optional<Boolean> present = writes.isEmpty()
                ? Optional.of(true)
                : send(route, expired, PrimaryPath::admitsRead, _ -> {
                    for (Write write : writes) {
                        byte[] found = route.replica.disk.read(write.offset(), (int) write.length());
                        if (!Arrays.equals(found, write.data().orElseGet(() -> new byte[found.length]))) {
                            return Optional.of(false);
                        }
                    }
                    return Optional.of(true);
                });
        if (present.isPresent() && volume.suspect) {
            volume.suspect = false;
            if (!present.get()) {
                volume.unflushed.clear();
                volume.reportLoss();
            }
        }
    }

    /// Makes one attempt. It is withdrawn if the connection or the route ends before it has begun.
    private <T> Optional<T> send(
            PrimaryPath.Route route, BooleanSupplier expired, Predicate<PrimaryPath> admits, Attempt<T> attempt)
            throws BlockException {
        boolean[] ended = {false};
        BooleanSupplier withdrawn = () -> ended[0] || closed || expired.getAsBoolean() || !volume.isUsable(route);
        try {
            return fabric.call(volume.host.name, route.replica.host, Time.UNLIMITED, withdrawn, () -> {
                boolean _ = fabric.await(() -> withdrawn.getAsBoolean() || admits.test(route.path), Time.UNLIMITED);
                try {
                    return withdrawn.getAsBoolean() ? Optional.empty() : attempt.run(route);
                } catch (IOException e) {
                    // A disk failure may demote the node, and the request then goes to its successor.
                    route.replica.awaitHandled();
                    throw e;
                }
            });
        } catch (IOException e) {
            if (withdrawn.getAsBoolean() || e instanceof PrimaryPath.PeerFailure) {
                return Optional.empty();
            }
            throw NodeFabric.blockError(e);
        } finally {
            ended[0] = true;
        }
    }
}
