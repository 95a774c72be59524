package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.SimulatedChild.Kind;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.IntStream;

/// One seeded history of a real quorum on simulated drives. It checks that:
///
/// - a read returns no data older than an acknowledged write, unless a power cut has taken an unflushed one;
/// - no request fails while a single drive is affected and the others reach the threshold;
/// - an image that is not a child is never read by a client or changed, under whatever name it appears;
/// - when all drives work again, a repair leaves every block right on every drive.
final class QuorumHistory {
    private static final int BLOCKS = 12;
    private static final int STEPS = 120;
    private static final int ROT = -1;
    private static final int FOREIGN = -2;
    private static final Duration SHORT_TIMEOUT = Duration.ofMillis(400);

    private final Random random;
    private final QuorumSettings settings;
    private final boolean hangs;
    private final long base;
    private final long size;
    private final List<SimulatedChild> drives = new ArrayList<>();
    private final AtomicLong requestsLeft = new AtomicLong(Long.MAX_VALUE);
    private final List<String> log = new ArrayList<>();

    /// For each block, the versions that a read may return now, and after a power cut.
    private final List<Set<Integer>> valid = new ArrayList<>();

    private final List<Set<Integer>> validAfterCut = new ArrayList<>();

    /// The drives that have had a fault since all were in sync.
    private final Set<SimulatedChild> affected = new LinkedHashSet<>();

    /// The children that nothing may connect with the quorum any more, so that they may need `--force`.
    private final Set<SimulatedChild> suspected = new LinkedHashSet<>();
    private final Set<Integer> rotten = new HashSet<>();

    /// The children as the operator names them at a start.
    private final List<SimulatedChild> named = new ArrayList<>();

    /// Another guest's disk.
    private final SimulatedChild foreign;

    /// The drive of the option `state`.
    private final SimulatedChild system;

    private QuorumDevice quorum;
    private int version;
    private ByteBuffer foreignData = content(FOREIGN, BLOCKS);

    /// @param isLarge whether the disk has an export, and is so long that requests run while children are compared
    QuorumHistory(long seed, Path directory, boolean keepsState, boolean hangs, boolean isLarge) throws IOException {
        this.hangs = hangs;
        random = Seeds.scrambled(seed);
        int count = hangs ? 3 : 2 + random.nextInt(3);
        int threshold = hangs || random.nextBoolean() ? count / 2 + 1 : 1 + random.nextInt(count);
        boolean votes = random.nextInt(4) > 0;
        boolean resyncs = random.nextBoolean();
        var options = new QuorumOptions(threshold, votes ? ReadPattern.QUORUM : ReadPattern.FIFO, votes && resyncs);
        boolean isMixed = isLarge || (keepsState && random.nextBoolean());
        settings = new QuorumSettings(
                options,
                true,
                resyncs,
                hangs ? SHORT_TIMEOUT : Duration.ofMinutes(1),
                keepsState,
                isMixed ? directory.resolve("state") : null,
                null);
        // Some histories cross the boundary between two regions of the write-intent bitmap.
        base = random.nextInt(8) == 0 ? WriteIntentFile.REGION_BYTES - BLOCKS / 2 * SECTOR_BYTES : 0;
        size = isLarge ? 9 << 20 : offset(BLOCKS);
        for (int index = 0; index < count; index++) {
            drives.add(child(
                    isLarge && index == 1 ? Kind.EXPORT : isMixed ? anyKind() : Kind.FILE,
                    directory.resolve("d" + index)));
        }
        drives.forEach(it -> it.isResizable = it.kind == Kind.FILE);
        named.addAll(drives);
        system = child(Kind.FILE, directory.resolve("system"));
        foreign = child(anyKind(), directory.resolve("foreign"));
        Files.setLastModifiedTime(foreign.path, FileTime.fromMillis(1));
        foreign.image.rot(base, foreignData.duplicate());
        for (int block = 0; block < BLOCKS; block++) {
            valid.add(new HashSet<>(Set.of(0)));
            validAfterCut.add(new HashSet<>(Set.of(0)));
        }
        log.add("seed %d, %s, %s"
                .formatted(seed, drives.stream().map(it -> it.kind).toList(), settings));
        start();
    }

    private Kind anyKind() {
        return List.of(Kind.values()).get(random.nextInt(Kind.values().length));
    }

    private SimulatedChild child(Kind kind, Path path) throws IOException {
        return new SimulatedChild(kind, path, size, requestsLeft, SHORT_TIMEOUT.multipliedBy(3));
    }

    /// Starts the quorum, and confirms the names of the children if it asks for that.
    private void start() throws BlockException {
        try {
            start(null);
        } catch (BlockException e) {
            Matcher advice =
                    Pattern.compile("confirm that with .* --prefer (\\w+)").matcher(e.getMessage());
            if (!advice.find()) {
                throw e;
            }
            log.add("the names are confirmed");
            start(advice.group(1));
        }
    }

    private void start(String preferred) throws BlockException {
        var chosen = new QuorumSettings(
                settings.options(),
                true,
                settings.resyncs(),
                settings.ioTimeout(),
                settings.keepsState(),
                settings.stateFile(),
                preferred);
        quorum = SimulatedChild.quorum(chosen, named, (_, real) -> {
            real.close();
            return system.state.open();
        });
    }

    void run() {
        try {
            for (int step = 0; step < STEPS; step++) {
                step();
                if (isKilled()) {
                    restart();
                }
                assertEquals(
                        foreignData,
                        ByteBuffer.wrap(foreign.image.peek(base, BLOCKS * SECTOR_BYTES)),
                        "another disk was changed");
            }
            heal();
        } catch (IOException | RuntimeException | AssertionError e) {
            throw new AssertionError(e + "\n" + String.join("\n", log) + "\n" + quorum.status(), e);
        } finally {
            drives.forEach(it -> it.drive.set(Fault.NONE));
            quorum.close();
        }
    }

    private long offset(int block) {
        return base + (long) block * SECTOR_BYTES;
    }

    private boolean isKilled() {
        return requestsLeft.get() < 0;
    }

    private void step() throws IOException {
        int first = random.nextInt(BLOCKS);
        int end = Math.min(BLOCKS, first + 1 + random.nextInt(3));
        SimulatedChild child = rotten.isEmpty()
                ? drives.get(random.nextInt(drives.size()))
                : affected.iterator().next();
        switch (random.nextInt(36)) {
            case 0, 1, 2, 3, 4, 5, 6, 7, 8 -> write(first, end);
            case 9, 10 -> flush();
            case 11, 12 -> {
                child.drive.set(
                        hangs && affected.isEmpty()
                                ? Fault.HUNG
                                : random.nextBoolean() ? Fault.FULL_COPY_ON_WRITE : Fault.DEAD);
                affect(child, child.drive.fault().toString());
            }
            case 13, 14, 15 -> {
                log.add(child.name() + " works");
                child.drive.set(Fault.NONE);
            }
            case 16, 17 -> attempt("upkeep", () -> quorum.upkeep.round(true));
            case 18 -> attempt("repair", () -> quorum.verify(true, null, (_, _) -> {}));
            case 19 -> requestsLeft.set(random.nextInt(20));
            case 20 -> restart();
            case 21 -> heal();
            case 22 -> damage(child, first);
            case 23 -> misname(child);
            case 24 -> swap(child, first);
            case 25 -> copy();
            case 26 -> reconnect(child);
            case 27 -> changeLength(child, first);
            default -> read(first, end);
        }
    }

    private void affect(SimulatedChild child, String fault) {
        log.add(child.name() + " " + fault);
        affected.add(child);
    }

    /// Causes a loss that only the other drives can make up for.
    private void damage(SimulatedChild child, int block) throws IOException {
        heal();
        if (random.nextBoolean()) {
            write(block, block + 1);
            affect(child, "loses its cache");
            child.drive.cutPower(random);
            child.reconnections.addAndGet(child.kind == Kind.EXPORT ? 1 : 0);
            flush();
            // If that has failed, the write was never durable.
            valid.get(block).addAll(validAfterCut.get(block));
        } else if (random.nextBoolean()
                && drives.size() > 2
                && settings.votes()
                && settings.isMajorityOf(drives.size())) {
            affect(child, "rots in block " + block);
            rotten.add(block);
            child.image.rot(offset(block), content(ROT, 1));
            // Rot cannot be told from a clone if the comparison of a large disk is interrupted.
            if (mayShareNothing(valid) || size > offset(BLOCKS)) {
                suspected.add(child);
            }
        } else {
            affect(child, "is exchanged");
            if (child.kind != Kind.FILE) {
                suspected.add(child);
            }
            if (child.kind == Kind.EXPORT && random.nextBoolean()) {
                child.exchange();
                reconnect(child);
            } else {
                quorum.close();
                child.exchange();
                restart();
            }
        }
    }

    /// Lets another program truncate or extend a file while the quorum is stopped.
    private void changeLength(SimulatedChild child, int block) throws IOException {
        if (child.kind == Kind.FILE && settings.threshold() > 1 && settings.threshold() < drives.size()) {
            heal();
            quorum.close();
            long bytes = random.nextBoolean() ? offset(Math.max(1, block)) : size + SECTOR_BYTES;
            affect(child, "gets a length of " + bytes);
            suspected.add(child);
            child.image.resize(bytes);
            Files.setLastModifiedTime(child.path, FileTime.fromMillis(log.size()));
            restart();
        }
    }

    private void reconnect(SimulatedChild child) {
        if (child.kind == Kind.EXPORT) {
            affect(child, "reconnects");
            child.reconnections.incrementAndGet();
            read(0, 1);
        }
    }

    /// Puts another disk in a child's place, by a typing error or under the child's own name.
    private void misname(SimulatedChild child) throws IOException {
        heal();
        // Among empty children that only their names identify, any disk with data is the one to keep.
        write(0, 2, ++version);
        heal();
        foreignData = content(FOREIGN, BLOCKS);
        if (child.kind == Kind.FILE || random.nextBoolean()) {
            // Under the child's own name, a clone that differs this little would count as rot.
            int shared = random.nextBoolean() ? BLOCKS - 1 : 0;
            foreignData.put(0, child.image.peek(base, BLOCKS * SECTOR_BYTES), 0, shared * SECTOR_BYTES);
            affect(child, "is misspelt as a disk that shares %d blocks".formatted(shared));
            named.set(named.indexOf(child), foreign);
        } else {
            affect(child, "leads to another disk");
            child.actual = foreign;
            suspected.add(child);
        }
        foreign.image.rot(base, foreignData.duplicate());
        if (child.kind == Kind.EXPORT && random.nextBoolean()) {
            reconnect(child);
        } else {
            restart();
        }
    }

    /// Lets a child miss writes, and after a stop or a kill exchange its name with the next.
    private void swap(SimulatedChild child, int block) throws IOException {
        heal();
        SimulatedChild other = drives.get((drives.indexOf(child) + 1) % drives.size());
        affect(child, "misses a write");
        child.drive.set(Fault.DEAD);
        for (int writes = 1 + random.nextInt(3); writes > 0; writes--) {
            write(block, block + 1, ++version);
        }
        flush();
        requestsLeft.set(random.nextBoolean() ? -1 : Long.MAX_VALUE);
        quorum.close();
        requestsLeft.set(Long.MAX_VALUE);
        child.drive.set(Fault.NONE);
        if (child.kind == Kind.FILE || other.kind == Kind.FILE) {
            Collections.reverse(named);
            restart();
            return;
        }
        affect(other, "is swapped with it");
        swapContents(child, other);
        if (!attempt("start", () -> start(null))
                || quorum.status().stream().anyMatch(it -> it.state() == ChildStatus.State.OFFLINE)) {
            quorum.close();
            swapContents(child, other);
            restart();
        }
    }

    private void swapContents(SimulatedChild one, SimulatedChild other) {
        byte[] first = one.image.peek(base, BLOCKS * SECTOR_BYTES);
        one.image.rot(base, ByteBuffer.wrap(other.image.peek(base, first.length)));
        other.image.rot(base, ByteBuffer.wrap(first));
    }

    /// Copies all files with their state, in whatever condition they are.
    private void copy() throws IOException {
        if (drives.stream().allMatch(it -> it.drive.fault() == Fault.NONE && it.image.size() == size)) {
            log.add("copy");
            drives.stream().filter(it -> !named.contains(it)).forEach(suspected::add);
            // Nothing connects the copy of a child that has not been filled with the quorum.
            for (ChildStatus status : quorum.status()) {
                drives.stream()
                        .filter(it -> it.name().equals(status.name()) && status.outdatedBytes() == size)
                        .forEach(suspected::add);
            }
            // On an empty disk, a copy with rot looks like a disk beside new, empty children, which are filled from it.
            if (valid.stream().allMatch(it -> it.contains(0))) {
                rotten.forEach(block -> valid.get(block).add(ROT));
                rotten.forEach(block -> validAfterCut.get(block).add(ROT));
            }
            quorum.close();
            for (SimulatedChild child : drives) {
                // A file that was in use has a time that the state records for no child.
                FileTime time = isKilled() ? FileTime.fromMillis(log.size()) : Files.getLastModifiedTime(child.path);
                child.copyFile();
                Files.setLastModifiedTime(child.path, time);
            }
            restart();
        }
    }

    /// Undoes [#misname], and returns whether there was anything to undo.
    private boolean correctNames() {
        boolean wereWrong = named.contains(foreign) || drives.stream().anyMatch(it -> !it.actual.equals(it));
        named.clear();
        named.addAll(drives);
        drives.forEach(it -> it.actual = it);
        return wereWrong;
    }

    private static ByteBuffer content(int version, int blocks) {
        ByteBuffer data = ByteBuffer.allocate(blocks * SECTOR_BYTES);
        while (data.hasRemaining()) {
            data.putInt(version);
        }
        return data.flip();
    }

    private boolean attempt(String request, AbandonableCalls.Call call) {
        log.add(request);
        try {
            call.run();
            return !isKilled();
        } catch (BlockException e) {
            log.add("  " + e.getMessage());
            // With a short time-out, a busy machine adds faults of its own.
            assertTrue(
                    hangs || isKilled() || affected.size() > Math.min(1, drives.size() - settings.threshold()),
                    "a request has failed");
            return false;
        }
    }

    private void write(int first, int end) {
        write(first, end, random.nextInt(8) == 0 ? 0 : ++version);
    }

    private void write(int first, int end, int written) {
        boolean isDurable = random.nextInt(4) == 0;
        Set<WriteFlag> flags = isDurable ? WriteFlag.DURABLE : WriteFlag.NONE;
        ByteBuffer data = content(written, end - first);
        boolean isDone = attempt("write %d to %d..%d %s".formatted(written, first, end, flags), () -> {
            if (written == 0) {
                quorum.zero(offset(first), data.limit(), flags);
            } else {
                quorum.write(offset(first), data, flags);
            }
        });
        for (int block = first; block < end; block++) {
            // Without checksums, rot below an interrupted write looks like one of its versions.
            valid.get(block).add(rotten.contains(block) ? ROT : written);
            validAfterCut.get(block).add(rotten.contains(block) ? ROT : written);
            valid.get(block).removeIf(_ -> isDone);
            validAfterCut.get(block).removeIf(_ -> isDone && isDurable);
            valid.get(block).add(written);
            validAfterCut.get(block).add(written);
        }
        if (!isDone) {
            suspectIfNothingIsShared(valid);
        }
    }

    private void flush() {
        if (attempt("flush", quorum::flush)) {
            IntStream.range(0, BLOCKS).forEach(block -> validAfterCut.get(block).retainAll(valid.get(block)));
        }
    }

    private void read(int first, int end) {
        ByteBuffer data = ByteBuffer.allocate((end - first) * SECTOR_BYTES);
        boolean isDone = attempt("read %d..%d".formatted(first, end), () -> {
            Extent extent = quorum.extents(offset(first), data.limit()).getFirst();
            boolean isHole = extent.kind() != Extent.Kind.DATA && extent.length() == data.limit();
            if (!isHole && (first % 2 == 0 || !quorum.readNow(offset(first), data))) {
                quorum.read(offset(first), data);
            }
        });
        for (int block = first; isDone && block < end; block++) {
            check(block, data.slice((block - first) * SECTOR_BYTES, SECTOR_BYTES));
        }
    }

    private void check(int block, ByteBuffer found) {
        assertTrue(
                valid.get(block).contains(found.getInt(0)),
                "block %d has version %d, not one of %s".formatted(block, found.getInt(0), valid.get(block)));
        assertEquals(content(found.getInt(0), 1), found);
    }

    /// Stops the quorum cleanly, unless it is killed before or meanwhile, and starts it.
    private void restart() throws IOException {
        for (int attempts = 0; ; attempts++) {
            quorum.close();
            boolean cutsPower = random.nextBoolean();
            log.add((isKilled() ? "kill" : "stop") + (cutsPower ? " and power cut" : ""));
            if (cutsPower) {
                system.drive.cutPower(random);
                suspectIfNothingIsShared(validAfterCut);
            }
            if (attempts > 1 && correctNames()) {
                log.add("the names are corrected");
            }
            for (SimulatedChild child : drives) {
                child.drive.reset();
                if (cutsPower) {
                    child.drive.cutPower(random);
                    IntStream.range(0, BLOCKS).forEach(block -> valid.get(block).addAll(validAfterCut.get(block)));
                }
                // A minority cannot know what the missing drives have received without it.
                if (attempts > 0
                        || (child.drive.fault() != Fault.FULL_COPY_ON_WRITE && !settings.isMajorityOf(drives.size()))) {
                    child.drive.set(Fault.NONE);
                }
            }
            requestsLeft.set(attempts == 0 && random.nextInt(4) == 0 ? random.nextInt(30) : Long.MAX_VALUE);
            if (attempt("start", this::start)) {
                chooseChildOfEmptyDisk();
                return;
            }
            if (attempts == 3
                    && mayShareNothing(validAfterCut)
                    && log.getLast().contains("has none of the quorum's data")) {
                start(drives.getFirst().name());
                return;
            }
            // An unfilled child can have only writes that a power cut has taken from the others.
            if (attempts == 3
                    && suspected.size() == 1
                    && log.getLast().contains(suspected.iterator().next().name() + " has none of the quorum's data")) {
                start(drives.stream()
                        .filter(it -> !suspected.contains(it))
                        .findFirst()
                        .orElseThrow()
                        .name());
                return;
            }
            assertTrue(attempts < 3, "the quorum does not start");
        }
    }

    /// On a disk without durable data, a power cut can leave the only write on a child that is being filled.
    /// The others then look wiped. A blank child is never a source, so the operator has to choose.
    private void chooseChildOfEmptyDisk() {
        List<ChildStatus> sources =
                quorum.status().stream().filter(it -> it.outdatedBytes() < size).toList();
        if (valid.stream().allMatch(it -> it.contains(0))
                && sources.size() == 1
                && sources.getFirst().outdatedBytes() > 0) {
            assertTrue(sources.getFirst().state() != ChildStatus.State.OUTDATED
                    || sources.getFirst().problem().contains("--prefer"));
            attempt("prefer", () -> quorum.verify(true, sources.getFirst().name(), (_, _) -> {}));
        }
    }

    /// Whether each block may be empty, or may differ between the children.
    private boolean mayShareNothing(List<Set<Integer>> versions) {
        return IntStream.range(0, BLOCKS)
                .allMatch(it -> versions.get(it).contains(0) || versions.get(it).size() > 1 || rotten.contains(it));
    }

    /// A child without an identity that has no data in common with the others looks exactly like another disk.
    private void suspectIfNothingIsShared(List<Set<Integer>> versions) {
        if (mayShareNothing(versions)) {
            drives.stream().filter(it -> it.kind != Kind.FILE).forEach(suspected::add);
            affected.addAll(suspected);
        }
    }

    private void followAdvice() throws BlockException {
        for (SimulatedChild child : suspected) {
            if (quorum.status().stream()
                    .anyMatch(it -> String.valueOf(it.problem()).contains("replace --force " + child.name()))) {
                quorum.replace(child.name(), child, () -> child.image.resize(size), (_, _) -> {});
            }
        }
    }

    private void heal() throws IOException {
        log.add("heal");
        requestsLeft.set(Long.MAX_VALUE);
        drives.forEach(it -> it.drive.set(Fault.NONE));
        if (correctNames()) {
            quorum.close();
            try {
                start();
            } catch (BlockException e) {
                // As in a restart, failed writes may have replaced all data that the children had in common.
                if (!mayShareNothing(valid) || !e.toString().contains("has none of the quorum's data")) {
                    throw e;
                }
                start(drives.getFirst().name());
            }
        }
        // The first attempt may be the one that notices a reset.
        await().atMost(Duration.ofSeconds(10))
                .pollInSameThread()
                .pollDelay(Duration.ZERO)
                .ignoreExceptionsInstanceOf(BlockException.class)
                .untilAsserted(() -> {
                    assertEquals(0, quorum.verify(true, null, (_, _) -> {}), "bytes that nothing decides");
                    followAdvice();
                    quorum.flush();
                    quorum.status().forEach(it -> assertEquals(ChildStatus.State.IN_SYNC, it.state()));
                    assertEquals(List.of(), quorum.stateProblems());
                });
        for (int block = 0; block < BLOCKS; block++) {
            for (SimulatedChild child : drives) {
                ByteBuffer found = ByteBuffer.wrap(child.image.peek(offset(block), SECTOR_BYTES));
                check(block, found);
                valid.get(block).retainAll(Set.of(found.getInt(0)));
            }
            validAfterCut.get(block).retainAll(valid.get(block));
        }
        affected.clear();
        rotten.clear();
        suspected.clear();
    }
}
