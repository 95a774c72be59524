package dev.lockstep.block.qcow2;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.GuestHistory;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.ImageChanges.Kind;
import dev.lockstep.block.qcow2.ImageSpec.Backing;
import dev.lockstep.block.qcow2.bitmaps.ImageBitmaps;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.function.IntPredicate;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the crash consistency of qcow2 images. Whichever unsynced sectors survive a power failure, the image
/// must open and hold all flushed data. At worst it has leaked clusters, or is marked dirty and can be
/// repaired.
///
/// The test records random histories on the underlying file. Lockstep checks every resulting crash state, and
/// `qemu-img check` checks a sample.
@NeedsPeers
class CrashProofTest {

    /// The timeout that fails a hanging history. A history normally takes less than a second.
    private static final Duration HISTORY_TIMEOUT = Duration.ofMinutes(2);

    /// The maximum number of crash states between two syncs.
    private static final int STATES_MAX = 40;

    /// One in this many states is also checked by qemu-img, which takes as long as hundreds of Lockstep's checks.
    private static final int QEMU_EVERY = 40;

    /// The maximum number of crash states between two syncs during a repair.
    private static final int REPAIR_STATES_MAX = 8;

    /// One in this many repairs is itself interrupted, at every point.
    private static final int REPAIRS_EVERY = 50;

    private static final String SNAPSHOT = "snapshot";
    private static final String BITMAP = "bitmap";

    /// A test scenario: the image, its initial contents, the number of concurrent writers and the whole-image
    /// operations.
    private record Scenario(ImageSpec spec, List<String> before, int writers, Set<Kind> changes) {
        static Scenario of(String options, int size) {
            return new Scenario(ImageSpec.of(options, size), List.of(), 1, Set.of());
        }

        Scenario above(Backing below) {
            return new Scenario(spec.above(below), before, writers, changes);
        }

        Scenario after(String... commands) {
            return new Scenario(spec, List.of(commands), writers, changes);
        }

        Scenario writers(int count) {
            return new Scenario(spec, before, count, changes);
        }

        Scenario with(Kind... kinds) {
            return new Scenario(spec, before, writers, Set.of(kinds));
        }

        boolean hasBitmap() {
            return before.contains(BITMAP);
        }

        /// Whether a crash may leave COPIED flags that do not match the refcounts. This is harmless. It
        /// happens during snapshot creation or deletion in version 2, which has no dirty flag.
        boolean leavesFlags() {
            return spec.old() && changes.contains(Kind.SNAPSHOTS);
        }

        /// Returns the maximum disk size in bytes.
        int maxSize() {
            return changes.contains(Kind.RESIZES) ? 2 * spec.size() : spec.size();
        }
    }

    /// The state that a crash left.
    ///
    /// @param data the contents of the external data file, or null
    @SuppressWarnings("ArrayRecordComponent") // Crashes are not compared.
    private record Crash(byte[] image, byte @Nullable [] data, long instant, String choice) {
        Gate file() {
            return new Gate(new RecordingDevice(image));
        }

        @Nullable
        Gate dataFile() {
            return data == null ? null : new Gate(new RecordingDevice(data));
        }

        boolean isDirty(Scenario scenario) {
            return (image[79] & 1) != 0 && !scenario.spec.old();
        }
    }

    /// The history of an image, as seen by its guest and by the code that manages it.
    @SuppressWarnings("ArrayRecordComponent") // Not compared.
    private record ImageHistory(GuestHistory guest, ImageChanges changes, byte[] before) {}

    private static final List<Scenario> SCENARIOS = List.of(
            Scenario.of("cluster_size=512", 200_704),
            Scenario.of("cluster_size=512", 400_896).writers(3),
            // Tables have 64 entries, so both the refcount blocks and the refcount table overflow.
            Scenario.of("cluster_size=512,refcount_bits=64", 3 << 20).after("write -q -P 1 0 1950k"),
            Scenario.of("cluster_size=512,refcount_bits=1", 200_704)
                    .above(Backing.SHORT_RAW)
                    .writers(2),
            Scenario.of("cluster_size=512,compat=0.10", 200_704).above(Backing.QCOW2),
            Scenario.of("cluster_size=4096", 400_896).above(Backing.RAW).writers(3),
            Scenario.of("cluster_size=4096,lazy_refcounts=on", 400_896).writers(2),
            Scenario.of("cluster_size=512,lazy_refcounts=on", 200_704).above(Backing.RAW),
            Scenario.of("cluster_size=16384,extended_l2=on", 800_256)
                    .above(Backing.RAW)
                    .writers(2),
            Scenario.of("cluster_size=4096", 200_704).after("write -q -P 1 0 150k", "snapshot"),
            Scenario.of("cluster_size=512", 100_352)
                    .after("write -q -P 1 0 98k", SNAPSHOT)
                    .writers(2),
            Scenario.of("cluster_size=4096", 200_704).after("write -q -c -P 1 0 64k", "write -q -c -P 2 64k 64k"),
            Scenario.of("cluster_size=4096,preallocation=metadata", 200_704),
            Scenario.of("cluster_size=512", 200_704).with(Kind.SNAPSHOTS),
            Scenario.of("cluster_size=4096,refcount_bits=2", 400_896)
                    .above(Backing.RAW)
                    .with(Kind.SNAPSHOTS),
            Scenario.of("cluster_size=512,compat=0.10", 100_352).with(Kind.SNAPSHOTS, Kind.RESIZES),
            Scenario.of("cluster_size=16384,extended_l2=on,lazy_refcounts=on", 400_896)
                    .with(Kind.SNAPSHOTS, Kind.RESIZES),
            // Some disks grow beyond the 2 MiB that one cluster of L1 entries covers.
            Scenario.of("cluster_size=512", 1_203_712).above(Backing.RAW).with(Kind.RESIZES),
            Scenario.of("cluster_size=512", 200_704).after(BITMAP).writers(2),
            Scenario.of("cluster_size=4096,lazy_refcounts=on", 200_704).after("write -q -P 1 0 100k", BITMAP),
            Scenario.of("cluster_size=512,data_file_raw=off", 200_704).writers(2),
            Scenario.of("cluster_size=4096,data_file_raw=on", 200_704),
            Scenario.of("cluster_size=4096,data_file_raw=on", 200_704).with(Kind.RESIZES),
            Scenario.of("cluster_size=512", 200_704).after(BITMAP).with(Kind.RESIZES, Kind.SNAPSHOTS),
            Scenario.of("cluster_size=4096,data_file_raw=off", 200_704)
                    .above(Backing.RAW)
                    .with(Kind.RESIZES),
            Scenario.of("cluster_size=512", 200_704).above(Backing.RAW).with(Kind.EMPTYING),
            Scenario.of("cluster_size=512,lazy_refcounts=on", 200_704)
                    .after("write -q -c -P 1 0 64k")
                    .with(Kind.EMPTYING),
            Scenario.of("cluster_size=4096", 200_704)
                    .after("write -q -P 1 0 150k", SNAPSHOT)
                    .with(Kind.EMPTYING, Kind.SNAPSHOTS),
            Scenario.of("cluster_size=4096", 200_704).with(Kind.HEADERS),
            Scenario.of("cluster_size=1024", 200_704).with(Kind.HEADERS),
            Scenario.of("cluster_size=2048,compat=0.10", 200_704).with(Kind.HEADERS),
            Scenario.of("cluster_size=65536,compat=0.10", 200_704)
                    .above(Backing.RAW)
                    .with(Kind.HEADERS),
            Scenario.of("cluster_size=4096,data_file_raw=off", 200_704).with(Kind.HEADERS),
            Scenario.of("cluster_size=4096", 200_704)
                    .above(Backing.QCOW2)
                    .after(BITMAP)
                    .with(Kind.HEADERS, Kind.SNAPSHOTS, Kind.RESIZES));

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private long states;

    /// The states checked in the current history. It selects the samples, which therefore do not depend on
    /// the thread interleaving of earlier histories.
    private long judged;

    private long shown;

    @Test
    void no_crash_loses_flushed_data_or_corrupts_the_image() throws Exception {
        Random seeds = new Random(Seeds.next("CrashProofTest"));
        IntPredicate more = Rounds.atLeast(SCENARIOS.size());
        int histories = 0;
        for (; more.test(histories); histories++) {
            long seed = seeds.nextLong();
            Scenario scenario = SCENARIOS.get(histories % SCENARIOS.size());
            try {
                assertTimeoutPreemptively(HISTORY_TIMEOUT, () -> checkCrashes(scenario, seed));
            } catch (Throwable e) {
                throw new AssertionError("seed %d: %s".formatted(seed, scenario), e);
            }
        }
        System.out.printf(
                "CrashProofTest: %d histories, %d states, %d of them shown to qemu-img%n", histories, states, shown);
        assertTrue(states > 30L * histories, "hardly any states");
    }

    private void checkCrashes(Scenario scenario, long seed) throws Exception {
        judged = 0;
        Random random = new Random(seed);
        Path image = directory.resolve("image.qcow2");
        byte[] fresh = create(scenario, image);
        RecordingDevice disk = new RecordingDevice(fresh);
        RecordingDevice data =
                scenario.spec.external() ? disk.beside(Files.readAllBytes(ImageSpec.dataFile(image))) : null;
        ImageHistory imageHistory;
        Qcow2Options options = switch (random.nextInt(scenario.spec.old() ? 2 : 3)) {
            case 0 -> OpenImage.TIGHT;
            case 1 -> OpenImage.LARGE_CACHES;
            default -> OpenImage.NO_DISCARD_UNREF;
        };
        try (OpenImage opened =
                OpenImage.open(scenario.spec, new Gate(disk), data == null ? null : new Gate(data), image, options)) {
            Gate gate = opened.gate();
            imageHistory = imageHistory(scenario, read(gate, scenario));
            CrashHistory history =
                    new CrashHistory(scenario.spec, gate, imageHistory.changes, imageHistory.guest, disk);
            BlockDeviceContract.runAll(
                    scenario.writers, writer -> history.run(new Random(seed + writer), writer, scenario.writers));
            imageHistory.guest.check(0, read(gate, scenario));
        }
        if (scenario.changes.contains(Kind.EMPTYING)) {
            Gate closed = new Gate(new RecordingDevice(disk.contents()));
            assertEquals(0, Qcow2Checker.check(closed, Repair.NONE, _ -> {}).leaks());
        }
        states += crash(scenario, imageHistory, disk, data, false, random, image);
        if (data != null) {
            states += crash(scenario, imageHistory, data, disk, true, random, image);
        }
    }

    private static ImageHistory imageHistory(Scenario scenario, byte[] contents) {
        return new ImageHistory(
                new GuestHistory(contents),
                new ImageChanges(scenario.changes, scenario.spec, scenario.maxSize()),
                contents);
    }

    /// Checks the crash states of two files that are synced independently.
    ///
    /// @param varied the file whose every state is checked, combined with some states of the other file
    /// @param data whether `varied` is the external data file
    private long crash(
            Scenario scenario,
            ImageHistory imageHistory,
            RecordingDevice varied,
            @Nullable RecordingDevice other,
            boolean data,
            Random random,
            Path image)
            throws Exception {
        return new CrashStates(varied).verifyEach(random, STATES_MAX, state -> {
            byte[] beside = other == null ? null : new CrashStates(other).at(state.instant(), random, chance(random));
            Crash crash = data && beside != null
                    ? new Crash(beside, state.contents(), state.instant(), state.choice())
                    : new Crash(state.contents(), beside, state.instant(), state.choice());
            verifyOrKeep(scenario, crash, imageHistory, image);
        });
    }

    /// Returns a random probability that is biased towards exactly 0 and exactly 1.
    private static double chance(Random random) {
        return Math.clamp(3 * random.nextDouble() - 1, 0, 1);
    }

    private void verifyOrKeep(Scenario scenario, Crash crash, ImageHistory imageHistory, Path image) throws Exception {
        try {
            verify(scenario, crash, imageHistory, image);
        } catch (AssertionError | IOException e) {
            Files.write(Path.of("target/crash.qcow2"), crash.image);
            throw new AssertionError("at %d, %s".formatted(crash.instant, crash.choice), e);
        }
    }

    private byte[] create(Scenario scenario, Path image) throws Exception {
        scenario.spec.create(image);
        for (String command : scenario.before) {
            if (command.equals(SNAPSHOT)) {
                Host.run("qemu-img", "snapshot", "-c", "before", image.toString());
            } else if (command.equals(BITMAP)) {
                Host.run("qemu-img", "bitmap", "--add", "-g", "512", image.toString(), "b");
            } else {
                Host.run("qemu-io", "-f", "qcow2", "-c", command, image.toString());
            }
        }
        return Files.readAllBytes(image);
    }

    private void verify(Scenario scenario, Crash crash, ImageHistory imageHistory, Path image) throws Exception {
        RecordingDevice survivor = new RecordingDevice(crash.image);
        Gate file = new Gate(survivor);
        boolean dirty = crash.isDirty(scenario);
        imageHistory.changes.checkHeader(crash.instant, file);
        if (!dirty) {
            check(scenario, file);
        }
        if (scenario.hasBitmap()) {
            verifyBitmap(scenario, crash, imageHistory, image);
        }
        verifyContents(scenario, file, crash.dataFile(), imageHistory, crash.instant, image);
        check(scenario, file);
        if (scenario.changes.contains(Kind.SNAPSHOTS)) {
            verifySnapshots(scenario, crash, imageHistory, image);
        }
        if (dirty && judged % REPAIRS_EVERY == 0) {
            verifyRepair(scenario, survivor, crash, imageHistory, image);
        }
        if (judged++ % QEMU_EVERY == 0) {
            checkWithQemu(crash, dirty || scenario.leavesFlags(), image);
        }
    }

    private void checkWithQemu(Crash crash, boolean repairs, Path image) throws Exception {
        shown++;
        Files.write(image, crash.image);
        if (crash.data != null) {
            Files.write(ImageSpec.dataFile(image), crash.data);
        }
        if (repairs) {
            Peer.repair(image);
        } else {
            assertTrue(Peer.check(image) != Peer.Health.CORRUPT, "qemu-img: corrupt");
        }
    }

    /// Checks the crash states of a recorded repair, because a repair can also be interrupted.
    private static void verifyRepair(
            Scenario scenario, RecordingDevice repaired, Crash crash, ImageHistory imageHistory, Path image)
            throws Exception {
        new CrashStates(repaired).verifyEach(new Random(crash.instant), REPAIR_STATES_MAX, state -> {
            Crash again = new Crash(state.contents(), crash.data, 0, "");
            Gate file = again.file();
            if (!again.isDirty(scenario)) {
                check(scenario, file);
            }
            verifyContents(scenario, file, again.dataFile(), imageHistory, crash.instant, image);
            check(scenario, file);
        });
    }

    private static void verifyContents(
            Scenario scenario, Gate file, @Nullable Gate data, ImageHistory imageHistory, long instant, Path image)
            throws Exception {
        try (OpenImage opened = OpenImage.open(scenario.spec, file, data, image, OpenImage.LARGE_CACHES)) {
            imageHistory.changes.checkLength(instant, opened.gate().size());
            imageHistory.guest.checkCrashed(instant, read(opened.gate(), scenario));
        }
    }

    private static void verifySnapshots(Scenario scenario, Crash crash, ImageHistory imageHistory, Path image)
            throws Exception {
        Gate file = crash.file();
        try (OpenImage opened = OpenImage.open(scenario.spec, file, crash.dataFile(), image, OpenImage.LARGE_CACHES)) {
            if (scenario.hasBitmap()) {
                // An inconsistent bitmap prevents resizing.
                opened.device().bitmaps().remove("b");
            }
            imageHistory.changes.checkSnapshots(crash.instant, opened.device());
        }
        check(scenario, file);
    }

    /// Asserts that a bitmap is marked inconsistent or covers every change, except for ranges added at the
    /// end of the disk.
    private static void verifyBitmap(Scenario scenario, Crash crash, ImageHistory imageHistory, Path image)
            throws Exception {
        byte[] before = imageHistory.before;
        byte[] now;
        try (OpenImage opened =
                OpenImage.open(scenario.spec, crash.file(), crash.dataFile(), image, OpenImage.LARGE_CACHES)) {
            now = read(opened.gate(), scenario);
        }
        DirtyBitmaps bitmaps = ImageBitmaps.of(HostFile.ofImage(crash.file()), Qcow2Device.header(crash.file()), false)
                .live();
        DirtyBitmap bitmap = Objects.requireNonNull(bitmaps.find("b"));
        if (!bitmap.isConsistent()) {
            return;
        }
        ClusterBitmap bits = bitmap.bits();
        int kept = imageHistory.changes.shortest();
        for (int at = 0; at < kept; at += SECTOR_BYTES) {
            int end = Math.min(at + SECTOR_BYTES, kept);
            long bit = at / SECTOR_BYTES;
            assertTrue(
                    Arrays.equals(now, at, end, before, at, end) || bits.get(bit),
                    "the sector at %d has changed and is not marked".formatted(at));
        }
    }

    /// Returns the disk contents, padded with zeroes to the maximum disk size.
    private static byte[] read(Gate gate, Scenario scenario) throws BlockException {
        return Arrays.copyOf(DiskModel.read(gate, 0, (int) gate.size()), scenario.maxSize());
    }

    private static void check(Scenario scenario, Gate file) throws BlockException {
        List<String> findings = new ArrayList<>();
        CheckResult result = Qcow2Checker.check(file, Repair.NONE, findings::add);
        if (scenario.leavesFlags()) {
            findings.removeIf(each -> each.contains("COPIED") || each.startsWith("Leak"));
            assertEquals(List.of(), findings, "our check");
        } else {
            assertTrue(result.isSound(), () -> "our check: " + findings);
        }
    }
}
