package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.awaitility.Awaitility.await;

import dev.lockstep.block.AbandonableCalls.Call;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.HistoryLayout.Shape;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.vote.ChildSource;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The quorum of a [QuorumHistory], with its children and its guest. It checks each result against the [Invariant]s.
final class HistoryRig implements AutoCloseable {
    static final int BLOCK_SECTORS = 8;
    static final int SECTORS = 16 * BLOCK_SECTORS;
    static final int GROWN_SECTORS_MAX = 3 * SECTORS;
    private static final int LARGE_BYTES = 8 << 20;
    private static final int UPKEEP_TURNS = 3;

    /// What a move can permit until its fault has ended. Anything else is a false alarm.
    enum Permit {
        FAILED_REQUEST,
        REFUSED_START,
        /// The affected child is rejected, and needs `replace --force`.
        FORCE,
        /// A repair needs `--prefer`.
        PREFER
    }

    final HistoryLayout layout;
    final ExpectedDisk expected = new ExpectedDisk(SECTORS, GROWN_SECTORS_MAX);
    final List<String> log = new ArrayList<>();
    final Set<Permit> permits = EnumSet.noneOf(Permit.class);

    /// The children in the order in which the operator names them.
    final List<HistoryChild> children = new ArrayList<>();

    /// The sectors of the [#affected] child that have rotted.
    final Set<Integer> rotten = new HashSet<>();

    /// Another guest's disk.
    final HistoryStorage foreign;

    /// The drive of the option `state`.
    final HistoryStorage system;

    /// The one child that has had a fault since all were in sync.
    @Nullable
    HistoryChild affected;

    /// A planted loss: writes are acknowledged, and do not reach the quorum.
    boolean dropsWrites;

    private final AtomicLong requestsLeft = new AtomicLong(Long.MAX_VALUE);
    private final Path directory;
    private final Duration ioTimeout;

    /// The offset of the first sector that the guest uses.
    private final long base;

    private @Nullable QuorumDevice quorum;
    private long diskBytes;
    private int version;
    private int drives;

    HistoryRig(HistoryLayout layout, Path directory, Duration ioTimeout, Random random) throws IOException {
        this.layout = layout;
        this.directory = directory;
        this.ioTimeout = ioTimeout;
        boolean isLarge = layout.shape() == Shape.LARGE;
        // Some histories cross the boundary between two regions of the write-intent bitmap.
        base = isLarge || random.nextInt(8) == 0 ? WriteIntentFile.REGION_BYTES - SECTORS / 2 * SECTOR_BYTES : 0;
        diskBytes = isLarge ? LARGE_BYTES : offset(SECTORS);
        system = blankStorage(Kind.FILE);
        foreign = blankStorage(Kind.FILE);
        foreign.image.rot(0, ExpectedDisk.content(ExpectedDisk.FOREIGN, 1));
        foreign.image.rot(base, ExpectedDisk.content(ExpectedDisk.FOREIGN, SECTORS));
        for (Kind kind : layout.kinds()) {
            Duration reconnectDelay = Duration.ofMillis(random.nextBoolean() ? 0 : 50);
            children.add(new HistoryChild(
                    kind, directory.resolve("c" + children.size()), blankStorage(kind), reconnectDelay));
            log.add("%s is a %s%s"
                    .formatted(
                            children.getLast(),
                            kind,
                            kind.isRemote() && reconnectDelay.isPositive() ? " with reconnect-delay" : ""));
        }
    }

    HistoryStorage blankStorage(Kind kind) {
        return new HistoryStorage(
                "drive" + drives++, diskBytes, layout.shape() == Shape.LARGE, kind == Kind.DEVICE, requestsLeft);
    }

    long offset(int sector) {
        return base + (long) sector * SECTOR_BYTES;
    }

    /// Returns the number of sectors that the guest uses.
    int sectors() {
        return layout.shape() == Shape.GROWING ? (int) ((diskBytes - base) / SECTOR_BYTES) : SECTORS;
    }

    private QuorumDevice quorum() {
        return Objects.requireNonNull(quorum);
    }

    boolean isRunning() {
        return quorum != null;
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

    /// Starts the quorum, and returns false if it was killed meanwhile, or has refused with a permit.
    boolean start() {
        log.add("start " + children);
        var settings = new QuorumSettings(
                layout.options(),
                true,
                layout.resyncs(),
                ioTimeout,
                true,
                layout.namesState() ? directory.resolve("state") : null,
                null,
                new HostStates(List.of()));
        try {
            List<ChildSource> sources =
                    children.stream().map(HistoryChild::source).toList();
            quorum = new QuorumDevice(
                    "q", settings, sources, _ -> {}, _ -> new HistorySite(directory + "/state", () -> system));
        } catch (BlockException e) {
            log.add("  " + e.getMessage());
            Invariant.CONSENT.require(
                    isKilled() || permits.contains(Permit.REFUSED_START), "the start is refused: %s", e.getMessage());
            return false;
        }
        diskBytes = quorum.size();
        expected.checkLength((int) ((diskBytes - base) / SECTOR_BYTES));
        return !isKilled();
    }

    /// Stops the quorum cleanly, unless it is killed before or meanwhile. Returns whether it was killed.
    boolean stop() {
        if (quorum != null) {
            quorum.close();
            quorum = null;
        }
        boolean wasKilled = isKilled();
        log.add(wasKilled ? "killed" : "stopped");
        // A server that hangs must be restarted before the quorum is, because it may still execute old writes.
        children.forEach(this::endHang);
        cancelKill();
        return wasKilled;
    }

    void endHang(HistoryChild child) {
        if (child.storage.drive.fault() == Fault.HUNG) {
            child.storage.drive.set(Fault.NONE);
            await().pollInterval(Duration.ofMillis(5)).until(() -> child.storage.drive.requestsInFlight() == 0);
        }
    }

    /// Returns whether a request was acknowledged.
    private boolean attempt(String request, Call call) {
        log.add(request);
        try {
            call.run();
            return !isKilled();
        } catch (BlockException e) {
            log.add("  " + e.getMessage());
            Invariant.SERVICE.require(
                    isKilled() || permits.contains(Permit.FAILED_REQUEST), "%s: %s", request, e.getMessage());
            return false;
        }
    }

    void write(int first, int end, boolean zeroes, boolean isDurable) {
        int written = zeroes ? 0 : ++version;
        Set<WriteFlag> flags = isDurable ? WriteFlag.DURABLE : WriteFlag.NONE;
        ByteBuffer data = ExpectedDisk.content(written, end - first);
        boolean isDone = attempt("write %d to %d..%d %s".formatted(written, first, end, flags), () -> {
            if (zeroes) {
                quorum().zero(offset(first), data.limit(), flags);
            } else if (!dropsWrites) {
                quorum().write(offset(first), data, flags);
            }
        });
        expected.recordWrite(first, end, written, isDone, isDurable);
    }

    /// Puts data at the start of a large disk, which the check of a child would otherwise take for blank.
    void writePartitionTable() throws BlockException {
        quorum().write(0, ExpectedDisk.content(++version, 1), WriteFlag.DURABLE);
    }

    boolean flush() {
        boolean isDone = attempt("flush", quorum()::flush);
        if (isDone) {
            expected.recordFlush();
        }
        return isDone;
    }

    void grow(int sectors) {
        int before = sectors();
        expected.recordGrowth(before, sectors, attempt("grow to " + sectors, () -> quorum().grow(offset(sectors))));
        diskBytes = quorum().size();
    }

    void read(int first, int end) {
        ByteBuffer data = ByteBuffer.allocate((end - first) * SECTOR_BYTES);
        boolean isDone = attempt("read %d..%d".formatted(first, end), () -> {
            Extent extent = quorum().extents(offset(first), data.limit()).getFirst();
            if (extent.kind() == Extent.Kind.DATA || extent.length() < data.limit()) {
                quorum().read(offset(first), data);
            }
        });
        for (int sector = first; isDone && sector < end; sector++) {
            expected.checkRead(
                    sector, ExpectedDisk.versionOf(data.slice((sector - first) * SECTOR_BYTES, SECTOR_BYTES)));
        }
    }

    /// Runs `verify --repair`, which may fail while a child has a fault.
    void repair(@Nullable HistoryChild preferred) {
        log.add("repair" + (preferred == null ? "" : " --prefer " + preferred));
        try {
            log.add("  %d bytes are undecided"
                    .formatted(quorum().verify(true, preferred == null ? null : preferred.name(), (_, _) -> {})));
        } catch (BlockException e) {
            log.add("  " + e.getMessage());
        }
    }

    /// Runs `replace --force` with the child's own name.
    void overwrite(HistoryChild child) {
        attempt(
                "replace --force " + child,
                () -> quorum().replace(child.name(), child.source(), Preparation.NONE, (_, _) -> {}));
    }

    /// Gives the upkeep its turns, and then checks the status against the drives.
    void runUpkeep() {
        log.add("upkeep");
        for (int turn = 0; turn < UPKEEP_TURNS; turn++) {
            boolean _ = quorum().upkeep.round(true);
        }
        for (HistoryChild child : children) {
            if (!isKilled() && statusOf(child).state() == State.IN_SYNC) {
                checkInSync(child);
            }
        }
    }

    private void checkInSync(HistoryChild child) {
        Invariant.TRUTH.require(child.isReachable() || !child.kind.isRemote(), "%s is in-sync, but is down", child);
        for (int sector = 0; sector < sectors(); sector++) {
            if (!hasSector(child, sector) && !(child.equals(affected) && rotten.contains(sector))) {
                // If the guest gets the wrong data too, that is the graver violation.
                read(sector, sector + 1);
                Invariant.TRUTH.require(false, "%s is in-sync, but lacks sector %d", child, sector);
            }
        }
    }

    private boolean hasSector(HistoryChild child, int sector) {
        return expected.permits(sector, child.storage.versionAt(offset(sector)));
    }

    ChildStatus statusOf(HistoryChild child) {
        return quorum().status().stream()
                .filter(it -> it.name().equals(child.name()))
                .findFirst()
                .orElseThrow();
    }

    boolean isHealthy() {
        return quorum().status().stream().allMatch(it -> it.state() == State.IN_SYNC)
                && quorum().stateProblems().isEmpty();
    }

    /// Checks the foreign disk, and what the status asks of the operator.
    void checkStatus() {
        Invariant.FOREIGN.require(foreign.changes.get() == 0 && !foreign.hasState, "another disk was written");
        for (HistoryChild child : isKilled() ? List.<HistoryChild>of() : children) {
            // The harmless repair that this condition refers to is tried when the fault ends.
            String problem =
                    String.valueOf(statusOf(child).problem()).replace("if no majority decides, add `--prefer", "");
            if (problem.contains("--force")) {
                Invariant.ADVICE.require(!hasOnlyCopy(child), "%s has the only copy of a sector: %s", child, problem);
            }
            boolean mayForce = permits.contains(Permit.FORCE) && child.equals(affected);
            Invariant.CONSENT.require(
                    mayForce
                            || (!problem.contains("--force")
                                    && (!problem.contains("--prefer") || permits.contains(Permit.PREFER))),
                    "%s: %s",
                    child,
                    problem);
        }
    }

    private boolean hasOnlyCopy(HistoryChild child) {
        return IntStream.range(0, sectors())
                .anyMatch(sector -> children.stream().allMatch(it -> hasSector(it, sector) == it.equals(child)));
    }

    /// Checks that the children of a healthy, flushed quorum are equal, and expects their data from now on.
    void settle() {
        for (int sector = 0; sector < sectors(); sector++) {
            int found = children.getFirst().storage.versionAt(offset(sector));
            for (HistoryChild child : children) {
                Invariant.TRUTH.require(
                        child.storage.versionAt(offset(sector)) == found,
                        "all children are in-sync, but %s differs from the first in sector %d",
                        child,
                        sector);
            }
            expected.checkRead(sector, found);
            expected.settle(sector, found);
        }
    }

    String describeStatus() {
        return quorum == null
                ? "the quorum is stopped"
                : quorum.status().stream()
                                .map(it -> "\n  %s is %s (rule %s, %d outdated, %d damaged): %s"
                                        .formatted(
                                                it.name(),
                                                it.state(),
                                                it.admission(),
                                                it.outdatedBytes(),
                                                it.damagedBytes(),
                                                it.problem()))
                                .toList()
                        + " " + quorum.stateProblems();
    }

    @Override
    public void close() {
        children.forEach(it -> it.storage.drive.set(Fault.NONE));
        boolean _ = stop();
        children.forEach(HistoryChild::detach);
    }
}
