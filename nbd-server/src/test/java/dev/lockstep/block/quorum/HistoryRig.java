package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.HistoryLayout.Shape;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumSet;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Queue;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The hosts, the children and the running server of a [QuorumHistory], and what its present fault permits.
final class HistoryRig implements AutoCloseable {
    static final int BLOCK_SECTORS = 8;
    static final int SECTORS = 16 * BLOCK_SECTORS;
    static final int GROWN_SECTORS_MAX = 3 * SECTORS;
    private static final int LARGE_BYTES = 8 << 20;

    /// How much larger the devices and exports of a disk that grows are at first.
    private static final int SURPLUS_BYTES = 4 << 20;

    /// What a move can permit until its fault has ended. Anything else is a false alarm.
    enum Permit {
        FAILED_REQUEST,
        REFUSED_START,
        /// The affected child is rejected, and needs `replace --force`.
        FORCE,
        /// A repair needs `--prefer`.
        PREFER
    }

    /// A replacement that the start command does not show yet.
    record Succession(HistoryChild old, HistoryChild next) {}

    final HistoryLayout layout;
    final Random random;

    /// The contents of the quorum.
    final ExpectedDisk expected;

    final List<String> log = Collections.synchronizedList(new ArrayList<>());
    final Set<Permit> permits = EnumSet.noneOf(Permit.class);

    /// The members in the order in which the operator names them.
    final List<HistoryChild> children = new ArrayList<>();

    /// The sectors of the [#affected] child that have rotted.
    final Set<Integer> rotten = new HashSet<>();

    /// Another guest's disk.
    final HistoryStorage foreign;

    final List<HistoryHost> hosts = new ArrayList<>();

    /// The host on which the next server starts.
    HistoryHost host;

    /// The one child that has had a fault since all were in sync.
    @Nullable
    HistoryChild affected;

    @Nullable
    Succession succession;

    /// The start command while it does not show that children are added and removed.
    @Nullable
    List<HistoryChild> unedited;

    /// The child that the [#unedited] command lacks.
    @Nullable
    HistoryChild added;

    /// A planted loss: writes are acknowledged, and do not reach the quorum.
    boolean dropsWrites;

    /// How long an export waits for a silent writer. A paused server keeps sending heartbeats, so a takeover sets 0.
    volatile Duration writerTimeout = Duration.ofSeconds(3);

    private final AtomicLong requestsLeft = new AtomicLong(Long.MAX_VALUE);
    private final List<HistoryChild> everyChild = new ArrayList<>();
    private final Queue<Invariant.Violation> deferred = new ConcurrentLinkedQueue<>();
    private final Path directory;
    private final Duration ioTimeout;

    /// The offset of the first sector that the guest uses.
    private final long base;

    private @Nullable HistoryServer server;

    /// The size of the disk when its server last stopped.
    private long stoppedBytes;

    private int drives;

    HistoryRig(HistoryLayout layout, Path directory, Duration ioTimeout, Random random) throws IOException {
        this.layout = layout;
        this.directory = directory;
        this.ioTimeout = ioTimeout;
        this.random = random;
        boolean isLarge = layout.shape() == Shape.LARGE;
        // Some histories cross the boundary between two regions of the write-intent bitmap.
        boolean crosses = isLarge || (layout.shape() != Shape.QCOW2 && random.nextInt(8) == 0);
        base = crosses ? WriteIntentFile.REGION_BYTES - SECTORS / 2 * SECTOR_BYTES : 0;
        int sectors = layout.shape() == Shape.QCOW2 ? SECTORS / 4 : SECTORS;
        stoppedBytes = isLarge ? LARGE_BYTES : offset(sectors);
        expected = new ExpectedDisk(sectors);
        hosts.add(new HistoryHost(directory.resolve("a"), requestsLeft));
        hosts.add(new HistoryHost(directory.resolve("b"), requestsLeft));
        host = hosts.getFirst();
        foreign = blankStorage(Kind.FILE);
        foreign.image.rot(0, ExpectedDisk.content(ExpectedDisk.FOREIGN, 1));
        foreign.image.rot(base, ExpectedDisk.content(ExpectedDisk.FOREIGN, sectors));
        for (Kind kind : layout.kinds()) {
            children.add(newChild(kind));
        }
    }

    /// Returns a blank child with a new name.
    HistoryChild newChild(Kind kind) throws IOException {
        Duration reconnectDelay = Duration.ofMillis(kind.isRemote() && random.nextBoolean() ? 50 : 0);
        Path path = directory.resolve("c" + everyChild.size());
        var child = new HistoryChild(kind, path, blankStorage(kind), reconnectDelay, () -> writerTimeout);
        log.add("%s is a %s%s".formatted(child, kind, reconnectDelay.isPositive() ? " with reconnect-delay" : ""));
        everyChild.add(child);
        child.attach();
        return child;
    }

    /// Leaves a local child to the running server. The next one finds nothing under its name.
    HistoryChild leaveBehind(HistoryChild local) {
        HistoryChild missing = local.detachedTwin();
        children.set(children.indexOf(local), missing);
        everyChild.add(missing);
        return missing;
    }

    HistoryChild definedChild(String definition) {
        return everyChild.reversed().stream()
                .filter(it -> it.definition().equals(definition))
                .findFirst()
                .orElseThrow();
    }

    HistoryStorage blankStorage(Kind kind) {
        long bytes = layout.shape().grows() && kind != Kind.FILE ? base + SURPLUS_BYTES : diskBytes();
        var drive = new SimulatedDrive("drive" + drives++, requestsLeft);
        return new HistoryStorage(drive, bytes, layout.shape() == Shape.LARGE, kind == Kind.DEVICE ? host : null);
    }

    /// Returns the members, and the other child of a [#succession].
    List<HistoryChild> childrenInUse() {
        Stream<HistoryChild> pair = Stream.ofNullable(succession).flatMap(it -> Stream.of(it.old, it.next));
        return Stream.of(children.stream(), pair, Stream.ofNullable(added))
                .flatMap(it -> it)
                .distinct()
                .toList();
    }

    <T> T any(List<T> choices) {
        return choices.get(random.nextInt(choices.size()));
    }

    long offset(int sector) {
        return base + (long) sector * SECTOR_BYTES;
    }

    private long diskBytes() {
        return server == null ? stoppedBytes : server.quorum.size();
    }

    /// Returns the number of the quorum's sectors that are in use.
    int sectors() {
        return layout.shape().grows() ? (int) ((diskBytes() - base) / SECTOR_BYTES) : SECTORS;
    }

    HistoryServer server() {
        return Objects.requireNonNull(server);
    }

    /// Kills the quorum's process after a number of further changes and flushes of any drive.
    void killAfter(int requests) {
        log.add("a kill after %d requests".formatted(requests));
        requestsLeft.set(requests);
    }

    void cancelKill() {
        requestsLeft.set(Long.MAX_VALUE);
    }

    boolean isKilled() {
        return requestsLeft.get() < 0;
    }

    boolean isKillDue() {
        return requestsLeft.get() < Integer.MAX_VALUE;
    }

    boolean mayFail() {
        return isKilled() || permits.contains(Permit.FAILED_REQUEST);
    }

    /// Runs a check on any thread, and keeps its violation for [#throwDeferred].
    void defer(Runnable check) {
        try {
            check.run();
        } catch (Invariant.Violation e) {
            log.add("  " + e.getMessage());
            deferred.add(e);
        }
    }

    void throwDeferred() {
        Invariant.Violation first = deferred.peek();
        if (first != null) {
            throw first;
        }
    }

    /// Starts the quorum, and returns false if it was killed meanwhile, or has refused with a permit.
    boolean start() {
        List<HistoryChild> command = new ArrayList<>(Objects.requireNonNullElse(unedited, children));
        if (succession != null) {
            Collections.replaceAll(command, succession.next, succession.old);
        }
        log.add("start %s on host %s".formatted(command, host));
        try {
            server = new HistoryServer(this, command, ioTimeout);
        } catch (BlockException e) {
            log.add("  " + e.getMessage());
            Invariant.CONSENT.require(
                    isKilled() || permits.contains(Permit.REFUSED_START), "the start is refused: %s", e.getMessage());
            return false;
        }
        expected.checkLength(sectors());
        followSuccession();
        return !isKilled();
    }

    /// Updates the members from the status.
    void followSuccession() {
        if (unedited != null) {
            children.clear();
            Stream.concat(unedited.stream(), Stream.ofNullable(added))
                    .filter(server()::hasMember)
                    .forEach(children::add);
        }
        if (succession != null) {
            Collections.replaceAll(children, succession.next, succession.old);
            affected = server().hasMember(succession.next) ? succession.next : succession.old;
            Collections.replaceAll(children, succession.old, affected);
        }
    }

    /// Returns the running server, which the rig then forgets.
    HistoryServer abandonServer() {
        HistoryServer running = server();
        stoppedBytes = running.quorum.size();
        server = null;
        return running;
    }

    /// Stops the quorum cleanly, unless it is killed before or meanwhile. Returns whether it was killed.
    boolean stop() {
        if (server != null) {
            abandonServer().quorum.close();
        }
        boolean wasKilled = isKilled();
        log.add(wasKilled ? "killed" : "stopped");
        // A server that hangs must be restarted before the quorum is, because it may still execute old writes.
        children.forEach(HistoryChild::endHang);
        cancelKill();
        return wasKilled;
    }

    String describeStatus() {
        return server == null ? "the quorum is stopped" : server.describeStatus();
    }

    @Override
    public void close() {
        children.forEach(it -> it.storage.drive.set(Fault.NONE));
        boolean _ = stop();
        everyChild.forEach(HistoryChild::detach);
    }
}
