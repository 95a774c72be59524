package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.BaseRule;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.QmpException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.databind.JsonNode;

/// Tests random sequences of snapshots, resizes and jobs on images of mixed formats. The guest must always read
/// what it wrote, and qemu-img must find the same data in the files. `-Dlockstep.seed=N` sets the first seed;
/// `-Dlockstep.rounds=N` sets the number of rounds.
@SuppressWarnings("NullAway.Init")
@NeedsPeers
class RandomJobsTest {
    private static final int STEPS = 25;
    private static final int MIB = 1 << 20;

    /// Formats that can be overlays, with options of qemu-img.
    private static final List<String> KINDS = List.of(
            "qcow2 cluster_size=65536",
            "qcow2 cluster_size=4096",
            "qcow2 cluster_size=1048576",
            "qcow2 compat=0.10",
            "qcow2 extended_l2=on",
            "qed cluster_size=65536");

    @TempDir
    private Path directory;

    private record Image(String file, String format, String kind) {}

    /// The backing chain, base first.
    private final List<Image> chain = new ArrayList<>();

    private final List<String> trace = new ArrayList<>();

    /// The content of the internal snapshot of each image that has one.
    private final Map<Image, byte[]> internal = new HashMap<>();

    private Random random;
    private Monitored daemon;
    private @Nullable Image opened;
    private byte[] expected = new byte[2 * MIB];
    private int made;

    static LongStream seeds() {
        return LongStream.iterate(Seeds.get(), seed -> seed + 1).limit(Rounds.of(2));
    }

    @ParameterizedTest(name = "-Dlockstep.seed={0}")
    @MethodSource("seeds")
    void random_jobs_preserve_the_disk_content(long seed) throws Exception {
        random = Seeds.scrambled(seed);
        chain.add(make(null, true));
        open();
        try {
            for (int step = 0; step < STEPS; step++) {
                write();
                step();
                assertArrayEquals(expected, seen());
                checkInternalSnapshots();
            }
            reopen();
        } catch (Exception | AssertionError e) {
            throw new AssertionError("seed %d: %s after %s".formatted(seed, e, trace), e);
        } finally {
            daemon.close();
        }
    }

    private void step() throws Exception {
        int top = chain.size() - 1;
        Image image = chain.getLast();
        if (random.nextInt(4) == 0 && image.format().equals("qcow2") && !internal.containsKey(image)) {
            run("blockdev-snapshot-internal-sync", "'device': 'e', 'name': 's'");
            internal.put(image, expected.clone());
            write();
        }
        switch (random.nextInt(top == 0 ? 6 : 10)) {
            case 0, 1, 2 -> snapshot();
            case 3 -> resize();
            case 4 -> mirror(top > 0 && random.nextBoolean());
            case 5 -> {
                if (random.nextBoolean()) {
                    backup();
                } else {
                    increments();
                }
            }
            case 6 -> reopen();
            case 7 -> stream(random.nextInt(top + 1) - 1);
            default -> {
                int highest = 1 + random.nextInt(top);
                commit(random.nextInt(highest), highest);
            }
        }
    }

    private void checkInternalSnapshots() throws Exception {
        for (Map.Entry<Image, byte[]> each : internal.entrySet()) {
            byte[] wanted = each.getValue();
            assertArrayEquals(wanted, Arrays.copyOf(stored(each.getKey(), "-l", "s"), wanted.length));
        }
        // A later job may change the backing images of an image that has left the chain.
        internal.keySet().retainAll(chain);
    }

    /// Runs a stream or a commit, and deletes the internal snapshots if they prevent it.
    private void chainJob(String command, String arguments, boolean completed) throws Exception {
        try {
            job(command, arguments, completed);
        } catch (QmpException e) {
            assertTrue(e.description().contains("internal snapshot 's'"), e.description());
            daemon.close();
            for (Image image : internal.keySet()) {
                Host.run("qemu-img", "snapshot", "-d", "s", image.file());
            }
            internal.clear();
            open();
            job(command, arguments, completed);
        }
    }

    private void snapshot() throws Exception {
        Image overlay = make(chain.getLast(), false);
        run(
                "blockdev-snapshot-sync",
                "'device': 'e', 'snapshot-file': '%s', 'format': '%s', 'mode': 'existing'"
                        .formatted(overlay.file(), overlay.format()));
        chain.add(overlay);
    }

    private void resize() throws Exception {
        int size = (1 + random.nextInt(6)) * MIB / 2 + 512 * random.nextInt(3);
        if (!internal.containsKey(chain.getLast())
                && (size > expected.length || !chain.getLast().format().equals("qed"))) {
            run("block_resize", "'device': 'e', 'size': " + size);
            expected = Arrays.copyOf(expected, size);
        }
    }

    private void mirror(boolean shallow) throws Exception {
        Image target = make(shallow ? chain.get(chain.size() - 2) : null, !shallow);
        String mode = random.nextBoolean() ? "background" : "write-blocking";
        job(
                "drive-mirror",
                into(target) + ", 'sync': '%s', 'copy-mode': '%s'".formatted(shallow ? "top" : "full", mode),
                true);
        chain.subList(shallow ? chain.size() - 1 : 0, chain.size()).clear();
        chain.add(target);
        // The target has opened its own instances of its backing images.
        close();
    }

    private void backup() throws Exception {
        boolean shallow = chain.size() > 1 && random.nextBoolean();
        Image target = make(shallow ? chain.get(chain.size() - 2) : null, !shallow);
        byte[] pointInTime = expected.clone();
        job("drive-backup", into(target) + ", 'sync': '%s'".formatted(shallow ? "top" : "full"), false);
        assertArrayEquals(pointInTime, stored(target));
    }

    /// Takes a full backup and then incremental backups, with a daemon shutdown or a job between them.
    private void increments() throws Exception {
        String bitmap = "since" + made;
        boolean persistent = !chain.getLast().kind().contains("0.10");
        run(
                "block-dirty-bitmap-add",
                "'node': 'e', 'name': '%s', 'granularity': %d, 'persistent': %s"
                        .formatted(bitmap, 512 << random.nextInt(12), persistent));
        Image last = null;
        for (int day = 0; day < 3; day++) {
            String sync = last == null ? "'full', 'bitmap-mode': 'on-success'" : "'incremental'";
            last = make(last, last == null);
            byte[] pointInTime = expected.clone();
            job("drive-backup", into(last) + ", 'bitmap': '%s', 'sync': %s".formatted(bitmap, sync), false);
            assertArrayEquals(pointInTime, stored(last));
            if (persistent && random.nextBoolean()) {
                reopen();
            } else if (!persistent && !internal.isEmpty()) {
                // A job could need a restart, which loses the bitmap.
                write();
            } else if (chain.size() > 2) {
                commit(0, chain.size() - 2);
            } else if (chain.size() > 1) {
                stream(-1);
            }
        }
    }

    private static String into(Image target) {
        return "'target': '%s', 'format': '%s', 'mode': 'existing'".formatted(target.file(), target.format());
    }

    /// @param base -1 for none
    private void stream(int base) throws Exception {
        chainJob(
                "block-stream",
                base < 0
                        ? "'on-error': 'report'"
                        : "'base': '%s'".formatted(chain.get(base).file()),
                false);
        chain.subList(base + 1, chain.size() - 1).clear();
    }

    private void commit(int base, int top) throws Exception {
        boolean active = top == chain.size() - 1;
        if (!chain.contains(opened)) {
            // It may be backed by the base.
            close();
        }
        for (Image changed : chain.subList(base, top)) {
            // The overlays that a stream or a mirror has left behind are not used again.
            List<String> _ = BaseRule.release(Options.EMPTY.with("filename", changed.file()), null);
        }
        chainJob(
                "block-commit",
                "'base': '%s', 'top': '%s'"
                        .formatted(chain.get(base).file(), chain.get(top).file()),
                active);
        chain.subList(base + 1, top + 1).clear();
        byte[] now = seen();
        if (active && now.length > expected.length) {
            System.arraycopy(expected, 0, now, 0, expected.length);
            expected = now;
        }
    }

    /// Runs a job. The guest writes just after the job starts, while it copies, and when it is ready.
    private void job(String command, String arguments, boolean completed) throws Exception {
        run(
                command,
                "'job-id': 'j', 'device': 'e', 'speed': 1, 'auto-dismiss': false, 'auto-finalize': false, "
                        + arguments);
        write();
        if (status().equals("running")) {
            try {
                run("block-job-set-speed", "'device': 'j', 'speed': 0");
            } catch (QmpException _) {
                // The job had almost nothing to copy.
            }
        }
        write();
        if (completed) {
            awaitStatus("ready");
            run("block-job-set-speed", "'device': 'j', 'speed': 0");
            write();
            run("job-complete", "'id': 'j'");
        }
        awaitStatus("pending");
        write();
        run("job-finalize", "'id': 'j'");
        awaitStatus("concluded");
        run("job-dismiss", "'id': 'j'");
    }

    /// Closes the image that was opened by name, which the guest no longer uses.
    private void close() throws Exception {
        if (opened != null) {
            run("blockdev-del", "'node-name': 'top'");
            opened = null;
        }
    }

    private void awaitStatus(String wanted) {
        await().pollInterval(Duration.ofMillis(2)).atMost(Duration.ofMinutes(1)).until(() -> status().equals(wanted));
    }

    private String status() throws Exception {
        JsonNode job = daemon.run("query-jobs", "{}").path(0);
        assertEquals("", job.path("error").asString());
        return job.path("status").asString();
    }

    private void reopen() throws Exception {
        trace.add("reopen");
        daemon.close();
        assertArrayEquals(expected, stored(chain.getLast()));
        open();
    }

    private void open() throws Exception {
        daemon = new Monitored(directory);
        Image top = chain.getLast();
        opened = top;
        run(
                "blockdev-add",
                "'driver': '%s', 'node-name': 'top', 'discard': 'unmap', 'file': {'driver': 'file', 'filename': '%s'}"
                        .formatted(top.format(), top.file()));
        run("block-export-add", "'type': 'nbd', 'id': 'e', 'node-name': 'top', 'writable': true");
    }

    private Image make(@Nullable Image below, boolean mayBeRaw) throws Exception {
        String[] kind = (mayBeRaw && random.nextInt(3) == 0
                        ? "raw preallocation=off"
                        : KINDS.get(random.nextInt(KINDS.size())))
                .split(" ", 2);
        Image image = new Image(directory.resolve("image" + made++).toString(), kind[0], kind[1]);
        String backing = below == null ? "" : ",backing_file=%s,backing_fmt=%s".formatted(below.file(), below.format());
        trace.add(kind[0] + " " + kind[1]);
        Host.run(
                "qemu-img", "create", "-u", "-f", kind[0], "-o", kind[1] + backing, image.file(), "" + expected.length);
        return image;
    }

    private byte[] stored(Image image, String... options) throws Exception {
        Path copy = directory.resolve("copy");
        Host.run(Stream.concat(
                        Stream.of("qemu-img", "convert", "-U", "-f", image.format(), image.file(), copy.toString()),
                        Stream.of(options))
                .toArray(String[]::new));
        return Files.readAllBytes(copy);
    }

    private void write() throws Exception {
        try (RemoteDevice guest = daemon.connect("top")) {
            for (int count = random.nextInt(4); count > 0; count--) {
                int offset = random.nextInt(expected.length);
                int length = 1 + random.nextInt(Math.min(expected.length - offset, 1 << (9 + random.nextInt(12))));
                byte value = (byte) (random.nextInt(3) == 0 ? 0 : 1 + random.nextInt(255));
                Arrays.fill(expected, offset, offset + length, value);
                if (value == 0) {
                    guest.zero(offset, length, random.nextBoolean() ? WriteFlag.UNMAP : WriteFlag.NONE);
                } else {
                    guest.write(
                            offset, ByteBuffer.wrap(expected, offset, length).slice(), WriteFlag.NONE);
                }
            }
        }
    }

    private byte[] seen() throws Exception {
        try (RemoteDevice guest = daemon.connect("top")) {
            ByteBuffer bytes = ByteBuffer.allocate((int) guest.size());
            guest.read(0, bytes);
            return bytes.array();
        }
    }

    private void run(String command, String arguments) throws Exception {
        trace.add(command + " " + arguments.replace(directory + "/", ""));
        JsonNode _ = daemon.run(command, "{" + arguments + "}");
    }
}
