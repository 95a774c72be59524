package dev.lockstep.block.qcow2.bitmaps;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.IntPredicate;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Applies the same bitmap edits with Lockstep and with qemu-img to two identical images, and compares the results.
@NeedsPeers
class BitmapEditsTest {
    private static final List<String> NAMES = List.of("a", "b", "c", "\u00e4\u00f6");

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @Test
    void random_edits_match_qemu_img() throws Exception {
        Random seeds = new Random(Seeds.next("BitmapEditsTest"));
        IntPredicate more = Rounds.atLeast(6);
        int rounds = 0;
        for (; more.test(rounds); rounds++) {
            long seed = seeds.nextLong();
            List<String> done = new ArrayList<>();
            try {
                round(new Random(seed), done);
            } catch (AssertionError | Exception e) {
                throw new AssertionError("seed %d: %s".formatted(seed, done), e);
            }
        }
        System.out.println("BitmapEditsTest: %d images".formatted(rounds));
    }

    @Test
    void a_disk_can_grow_when_its_last_cluster_spans_several_bits() throws Exception {
        round(new Random(-2019999937663896910L), new ArrayList<>());
    }

    /// A crash may leave enabled bitmaps marked inconsistent.
    @Test
    void a_crash_leaves_the_bitmaps_in_their_old_or_new_state() throws Exception {
        Random random = new Random(Seeds.next("crashes around edits of bitmaps"));
        for (int cluster : new int[] {512, 65536}) {
            Path image = directory.resolve("crash.qcow2");
            create(image, cluster, 1 << 20);
            RecordingDevice before = new RecordingDevice(Files.readAllBytes(image));
            try (Qcow2Device device = open(before)) {
                device.bitmaps().add("on", 512, true);
                device.bitmaps().add("off", 1024, true);
                device.bitmaps().enable("off", false);
                device.write(0, ByteBuffer.allocate(100_000), WriteFlag.NONE);
            }
            RecordingDevice file = new RecordingDevice(before.contents());
            try (Qcow2Device device = open(file)) {
                device.bitmaps().merge("off", device.bitmaps().all().getFirst(), device.size());
                device.bitmaps().remove("on");
                device.bitmaps().add("new", 4096, true);
            }
            List<String> possible =
                    List.of("off 0 true, on 196 true", "off 0 true, on 0 false", "new 0 true, off 98 true");
            new CrashStates(file).verifyEach(random, 60, state -> {
                RecordingDevice left = new RecordingDevice(state.contents());
                String found = bitmaps(left);
                assertTrue(possible.contains(found), found);
                CheckResult result = Qcow2Checker.check(new Gate(left), Repair.NONE, _ -> {});
                assertTrue(result.isSound(), state.choice());
            });
            assertEquals(possible.getLast(), bitmaps(file));
        }
    }

    /// A filter that fails one modifying request.
    private static final class FailingOnce extends ResizableFilter {
        private int left;

        FailingOnce(Gate file, int before) {
            super(file);
            left = before;
        }

        private void count() throws BlockException {
            if (left-- == 0) {
                throw new BlockException(BlockException.Kind.NO_SPACE, "there is no room");
            }
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            count();
            super.write(offset, source, flags);
        }

        @Override
        public void flush() throws BlockException {
            count();
            super.flush();
        }
    }

    @Test
    void a_failure_to_store_edits_never_leaves_a_bitmap_that_misses_a_write() throws Exception {
        Path image = directory.resolve("failing.qcow2");
        create(image, 512, 1 << 20);
        byte[] empty = Files.readAllBytes(image);
        int failures = 0;
        for (int at = 0; failures == at; at++) {
            RecordingDevice file = new RecordingDevice(empty);
            try (Qcow2Device device = open(file)) {
                device.bitmaps().add("on", 512, true);
                device.bitmaps().add("off", 1024, true);
                device.bitmaps().enable("off", false);
            }
            FailingOnce failing = new FailingOnce(new Gate(file), Integer.MAX_VALUE);
            Qcow2Device device = Qcow2Device.open(new Gate(failing), null, null, Qcow2Options.DEFAULTS, false);
            device.bitmaps().add("new", 512, true);
            device.bitmaps().clear("on");
            device.bitmaps().enable("off", true);
            failing.left = at;
            try {
                device.storeBitmaps();
            } catch (BlockException _) {
                failures++;
            }
            failing.left = Integer.MAX_VALUE;
            new Gate(device).write(700_416, ByteBuffer.allocate(512), WriteFlag.NONE);
            device.flush();
            verify(file, at);
            device.close();
            verify(file, at);
            assertEquals("new 1 true, off 1 true, on 1 true", bitmaps(file), "request " + at);
        }
        assertTrue(failures > 5, failures + " failures");
    }

    /// Asserts that the image opens and that every enabled, consistent bitmap includes the write.
    private static void verify(RecordingDevice file, int request) throws BlockException {
        RecordingDevice left = new RecordingDevice(file.contents());
        try (Qcow2Device device = Qcow2Device.open(Gate.readOnly(left), null, null, Qcow2Options.DEFAULTS, true)) {
            for (DirtyBitmap each : device.bitmaps().all()) {
                assertTrue(
                        !each.isConsistent() || each.bits().count() == 1,
                        "request %d: %s".formatted(request, each.name()));
            }
        }
    }

    private static Qcow2Device open(RecordingDevice file) throws BlockException {
        return Qcow2Device.open(new Gate(file), null, null, Qcow2Options.DEFAULTS, false);
    }

    /// Describes each bitmap: its name, the number of set bits and whether it is consistent.
    private static String bitmaps(RecordingDevice file) throws BlockException {
        HostFile host = HostFile.ofImage(new Gate(file));
        List<String> found = new ArrayList<>();
        for (DirtyBitmap each : ImageBitmaps.of(host, Qcow2Device.header(new Gate(file)), false)
                .live()
                .all()) {
            boolean valid = each.isConsistent();
            found.add("%s %d %s".formatted(each.name(), valid ? each.bits().count() : 0, valid));
        }
        Collections.sort(found);
        return String.join(", ", found);
    }

    private void round(Random random, List<String> done) throws Exception {
        Path ours = directory.resolve("ours.qcow2");
        Path theirs = directory.resolve("theirs.qcow2");
        Path other = directory.resolve("other.qcow2");
        int cluster = 1 << (9 + random.nextInt(9));
        int size = (1 + random.nextInt(3000)) * SECTOR_BYTES;
        for (Path image : List.of(ours, theirs, other)) {
            create(image, cluster, size);
        }
        Host.run("qemu-img", "bitmap", "--add", "-g", "1024", other.toString(), "a");
        qemuIo(other, "write 0 %d".formatted(1 + random.nextInt(size)));
        int largest = size;
        for (int step = 0; step < 8; step++) {
            switch (random.nextInt(4)) {
                case 0 -> {
                    int before = size;
                    size = resize(random, ours, theirs, done);
                    // Growing zeroes the rest of the last cluster here, which counts as a write.
                    int rest = Math.min(size - before, -before & (cluster - 1));
                    // QEMU does not mark a range that is cut off and added again.
                    rest = Math.max(rest, Math.min(size, largest) - before);
                    largest = Math.max(largest, size);
                    if (rest > 0) {
                        write(before, rest, ours, theirs, done);
                    }
                }
                case 1 -> write(random, size, ours, theirs, done);
                default -> edit(random, ours, theirs, other, done);
            }
            compare(ours, theirs);
        }
        // Each implementation continues on the image that the other wrote.
        edit(random, theirs, ours, other, done);
        compare(theirs, ours);
    }

    private static void create(Path image, int cluster, int size) throws Exception {
        Host.run(
                "qemu-img",
                "create",
                "-q",
                "-f",
                "qcow2",
                "-o",
                "cluster_size=" + cluster,
                image.toString(),
                Integer.toString(size));
    }

    private static void qemuIo(Path image, String command) throws Exception {
        Host.run("qemu-io", "-f", "qcow2", "-c", command, image.toString());
    }

    private static int resize(Random random, Path ours, Path theirs, List<String> done) throws Exception {
        int size = (1 + random.nextInt(3000)) * SECTOR_BYTES;
        done.add("resize " + size);
        try (Disk disk = Disk.open(ours, false)) {
            disk.gate().resize(size);
        }
        Host.run("qemu-img", "resize", "-q", "--shrink", "-f", "qcow2", theirs.toString(), Integer.toString(size));
        return size;
    }

    private static void write(Random random, int size, Path ours, Path theirs, List<String> done) throws Exception {
        int offset = random.nextInt(size);
        write(offset, 1 + random.nextInt(Math.min(size - offset, 100_000)), ours, theirs, done);
    }

    private static void write(int offset, int length, Path ours, Path theirs, List<String> done) throws Exception {
        done.add("write %d %d".formatted(offset, length));
        try (Disk disk = Disk.open(ours, false)) {
            disk.gate().write(offset, ByteBuffer.allocate(length), WriteFlag.NONE);
        }
        qemuIo(theirs, "write -P 0 %d %d".formatted(offset, length));
    }

    /// Applies several actions at once, stopping at the first failure.
    private static void edit(Random random, Path ours, Path theirs, Path other, List<String> done) throws Exception {
        String name = NAMES.get(random.nextInt(NAMES.size()));
        boolean elsewhere = random.nextInt(3) == 0;
        List<String> actions = new ArrayList<>();
        for (int count = 1 + random.nextInt(4); count > 0; count--) {
            actions.add(
                    switch (random.nextInt(elsewhere ? 7 : 6)) {
                        case 0, 1 -> "--add";
                        case 2 -> random.nextBoolean() ? "--remove" : "--clear";
                        case 3 -> "--disable";
                        case 4 -> "--enable";
                        default -> "--merge";
                    });
        }
        String source = elsewhere ? "a" : NAMES.get(random.nextInt(NAMES.size()));
        long granularity = actions.contains("--add") && random.nextBoolean() ? SECTOR_BYTES << random.nextInt(8) : 0;
        done.add("%s %s %d %s %s".formatted(actions, name, granularity, source, elsewhere));
        List<String> command = new ArrayList<>(List.of("qemu-img", "bitmap", "-f", "qcow2"));
        for (String action : actions) {
            command.add(action);
            if (action.equals("--merge")) {
                command.add(source);
            }
        }
        if (granularity > 0) {
            command.addAll(List.of("-g", Long.toString(granularity)));
        }
        if (elsewhere && actions.contains("--merge")) {
            command.addAll(List.of("-b", other.toString(), "-F", "qcow2"));
        }
        command.addAll(List.of(theirs.toString(), name));
        Host.Outcome outcome = Host.outcome(command.toArray(String[]::new));
        boolean possible = editOurs(ours, other, elsewhere, actions, name, granularity, source);
        assertEquals(outcome.status() == 0, possible, outcome.output());
    }

    private static boolean editOurs(
            Path image,
            Path other,
            boolean elsewhere,
            List<String> actions,
            String name,
            long granularity,
            String source)
            throws Exception {
        try (Disk disk = Disk.open(image, false);
                Disk second = Disk.open(other, true)) {
            DirtyBitmaps bitmaps = disk.device.bitmaps();
            Qcow2Device from = elsewhere ? second.device : disk.device;
            for (String action : actions) {
                switch (action) {
                    case "--add" -> bitmaps.add(name, granularity, true);
                    case "--remove" -> bitmaps.remove(name);
                    case "--clear" -> bitmaps.clear(name);
                    case "--enable" -> bitmaps.enable(name, true);
                    case "--disable" -> bitmaps.enable(name, false);
                    default -> {
                        DirtyBitmap found = from.bitmaps().find(source);
                        if (found == null) {
                            return false;
                        }
                        bitmaps.merge(name, found, from.size());
                    }
                }
            }
            return true;
        } catch (BlockException e) {
            assertEquals(BlockException.Kind.INVALID, e.kind(), e::getMessage);
            return false;
        }
    }

    private static void compare(Path ours, Path theirs) throws Exception {
        for (Path image : List.of(ours, theirs)) {
            Host.Outcome check = Host.outcome("qemu-img", "check", image.toString());
            assertEquals(0, check.status(), check.output());
        }
        assertEquals(facts(theirs), facts(ours));
        assertEquals(dirty(theirs), dirty(ours));
    }

    /// Returns qemu-img's description of an image, ignoring the lengths of its name and file.
    private static String facts(Path image) throws Exception {
        String info = Host.run("qemu-img", "info", "--output=json", image.toString());
        return info.replaceAll("\"(filename|actual-size)\": [^,]*,", "");
    }

    /// Returns the offset and length of each dirty range, by bitmap name.
    private static Map<String, List<String>> dirty(Path image) throws BlockException {
        Map<String, List<String>> all = new TreeMap<>();
        try (Disk disk = Disk.open(image, true)) {
            for (DirtyBitmap bitmap : disk.device.bitmaps().all()) {
                List<String> ranges = new ArrayList<>();
                for (long at = bitmap.bits().nextSet(0); at < bitmap.bits().size(); ) {
                    long end = bitmap.bits().nextClear(at);
                    ranges.add(at + "+" + (end - at));
                    at = bitmap.bits().nextSet(end);
                }
                all.put(bitmap.name(), ranges);
            }
        }
        return all;
    }

    /// An open image and its file.
    private record Disk(FileDevice file, Qcow2Device device) implements AutoCloseable {
        static Disk open(Path image, boolean readOnly) throws BlockException {
            FileOptions options = FileOptions.of(image);
            FileDevice file = FileDevice.open(readOnly ? options.asReadOnly() : options);
            Gate gate = readOnly ? Gate.readOnly(file) : new Gate(file);
            return new Disk(file, Qcow2Device.open(gate, null, null, Qcow2Options.DEFAULTS, readOnly));
        }

        Gate gate() {
            return new Gate(device);
        }

        @Override
        public void close() throws BlockException {
            try {
                device.close();
            } finally {
                file.close();
            }
        }
    }
}
