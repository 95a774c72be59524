package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.DriveHost.Setup;
import dev.lockstep.it.FlushingGuest.Connection;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs a pair on real file systems, whose drives lose power, fail writes and hang.
///
/// After each fault the pair must return to sync without an operator. Both hosts then lose power and boot. Their
/// drives must be equal, and hold every write that the guest has flushed. `-Dlockstep.faults=A,B` selects faults.
@SuppressWarnings("NullAway.Init")
@NeedsRoot
@Order(1)
class PairDrivesIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final Setup EXT4 = new Setup("ext4", "raw", "state", "--mode sync");
    private static final Setup XFS = new Setup("xfs", "qcow2", "data", "--mode checkpoint --durable --buffers BUFFERS");
    private static final String DRIVES_DIFFER = "the first offset at which the drives differ";

    /// Leaves the write-intent bitmap to the kernel's write-back, once the file `$LATE` exists.
    private static final String LATE_BITMAP = """
        #define _GNU_SOURCE
        #include <stdio.h>
        #include <stdlib.h>
        #include <string.h>
        #include <sys/syscall.h>
        #include <unistd.h>
        int fdatasync(int fd) {
            char link[32], name[4096] = "";
            sprintf(link, "/proc/self/fd/%d", fd);
            if (readlink(link, name, sizeof name - 1) > 0 && strstr(name, ".regions") && !access(getenv("LATE"), F_OK))
                return 0;
            return syscall(SYS_fdatasync, fd);
        }
        """;

    private enum DriveFault {
        CUT_PRIMARY,
        CUT_SECONDARY,
        CUT_BOTH,
        CUT_LONE_PRIMARY,
        /// Needs a drive for the state.
        CUT_DURING_MARK,
        CUT_AFTER_STOP,
        FAIL_PRIMARY,
        FAIL_SECONDARY,
        FAIL_BOTH,
        FAIL_LONE_PRIMARY,
        FREEZE_PRIMARY,
        FREEZE_SECONDARY,
        HANG_PRIMARY,
        HANG_STATE
    }

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.get());
    private final FlushingGuest guest = new FlushingGuest(Seeds.get());
    private final ExecutorService background = Executors.newCachedThreadPool();
    private final List<DriveHost> hosts = new ArrayList<>();
    private DriveHost primary;
    private DriveHost secondary;

    @AfterEach
    void stop() {
        hosts.forEach(DriveHost::close);
        background.close();
    }

    @Test
    void raw_images_on_ext4_survive_faults() throws Exception {
        run(EXT4, List.of(DriveFault.CUT_DURING_MARK, DriveFault.FAIL_LONE_PRIMARY));
    }

    @SoakOnly
    @Test
    void qcow2_images_on_xfs_survive_faults() throws Exception {
        run(XFS, List.of(DriveFault.CUT_PRIMARY, DriveFault.HANG_PRIMARY));
    }

    @Test
    void a_write_intent_bitmap_that_is_written_too_late_is_caught() throws Exception {
        Path source = Files.writeString(directory.resolve("late.c"), LATE_BITMAP);
        Path library = directory.resolve("late.so");
        Path late = directory.resolve("late");
        Peer.run("gcc", "-shared", "-fPIC", "-o", library.toString(), source.toString())
                .expectSuccess();
        createPair(EXT4, List.of("LD_PRELOAD=" + library, "LATE=" + late));
        loseSecondary();
        Files.createFile(late);
        cutLonePrimary();
        Files.delete(late);
        recover();
        AssertionError caught = assertThrows(AssertionError.class, this::compareDrives);
        assertTrue(String.valueOf(caught.getMessage()).contains(DRIVES_DIFFER), caught::toString);
    }

    /// Injects the faults in `always`, and then all others in a random order if there are more rounds.
    private void run(Setup setup, List<DriveFault> always) throws Exception {
        List<DriveFault> others = new ArrayList<>(List.of(DriveFault.values()));
        if (setup.stateDrive().equals("data")) {
            others.remove(DriveFault.CUT_DURING_MARK);
        }
        others.removeAll(always);
        Collections.shuffle(others, new Random(Seeds.get() + setup.fileSystem().hashCode()));
        List<DriveFault> faults = new ArrayList<>(always);
        faults.addAll(others);
        int rounds = Rounds.of("lockstep.rounds", always.size());
        String selected = System.getProperty("lockstep.faults");
        if (selected != null) {
            faults = Arrays.stream(selected.split(",")).map(DriveFault::valueOf).toList();
            rounds = faults.size();
        }
        createPair(setup, List.of());
        for (int round = 0; round < rounds; round++) {
            DriveFault fault = faults.get(round % faults.size());
            try {
                recover();
                inject(fault, setup);
                recover();
                compareDrives();
                System.out.printf("PairDrivesIT: %s survived %s%n", setup.fileSystem(), fault);
            } catch (Exception | AssertionError e) {
                hosts.forEach(System.out::println);
                throw new AssertionError("seed %d, round %d, %s: %s".formatted(Seeds.get(), round, fault, e), e);
            }
        }
    }

    private void inject(DriveFault fault, Setup setup) throws Exception {
        switch (fault) {
            case CUT_PRIMARY -> cutUnderLoad(List.of(primary));
            case CUT_SECONDARY -> cutUnderLoad(List.of(secondary));
            case CUT_BOTH -> cutUnderLoad(hosts);
            case CUT_LONE_PRIMARY -> {
                loseSecondary();
                cutLonePrimary();
            }
            case CUT_DURING_MARK -> cutDuringMark();
            case CUT_AFTER_STOP -> cutAfterStop();
            case FAIL_PRIMARY -> serveThrough("fail", primary);
            case FAIL_SECONDARY -> serveThrough("fail", secondary);
            case FAIL_BOTH -> failFlush(hosts);
            case FAIL_LONE_PRIMARY -> {
                loseSecondary();
                failFlush(List.of(primary));
            }
            case FREEZE_PRIMARY -> serveThrough("freeze", primary);
            case FREEZE_SECONDARY -> serveThrough("freeze", secondary);
            case HANG_PRIMARY -> serveThrough("hang", primary);
            case HANG_STATE -> hangDuringStore(setup.stateDrive());
        }
    }

    private void cutUnderLoad(List<DriveHost> victims) throws Exception {
        AtomicInteger flushes = new AtomicInteger();
        AtomicBoolean isCut = new AtomicBoolean();
        Random lengths = new Random(random.nextLong());
        try (Connection client = guest.connect(anyHost().uri())) {
            Future<?> load = untilError(() -> {
                while (!isCut.get()) {
                    client.write(lengths.nextInt(40));
                    client.flush();
                    flushes.incrementAndGet();
                }
                return null;
            });
            int wanted = 1 + random.nextInt(10);
            await().atMost(TIMEOUT).until(() -> flushes.get() >= wanted);
            victims.forEach(DriveHost::suspend);
            isCut.set(true);
            victims.forEach(DriveHost::cutPower);
            recover();
            load.get();
        }
    }

    /// The primary's drive keeps writes that were never flushed, and that the secondary lacks.
    private void cutLonePrimary() throws BlockException {
        try (Connection client = guest.connect(primary.uri())) {
            client.write(20);
            primary.drives.run("sync data disk");
            primary.cutPower();
        }
    }

    /// A write that reached the image before its mark was durable would stay there, and never be copied.
    private void cutDuringMark() throws Exception {
        loseSecondary();
        try (Connection client = guest.connect(primary.uri())) {
            // The first write stores the volume's owner.
            client.write(1);
            primary.drives.run("hang state");
            Future<?> write = untilError(() -> {
                client.write(100);
                return null;
            });
            await().atMost(TIMEOUT)
                    .until(() -> write.isDone() || primary.status().endsWith("failed"));
            primary.drives.run("sync data disk");
            primary.cutPower();
            write.get();
        }
    }

    private void cutAfterStop() throws BlockException {
        try (Connection client = guest.connect(anyHost().uri())) {
            client.write(50);
            client.flush();
        }
        secondary.node().signal("TERM");
        primary.node().terminate();
        secondary.node().await();
        hosts.forEach(DriveHost::cutPower);
    }

    /// One host's drive is faulty. That host's client sees no error.
    private void serveThrough(String fault, DriveHost victim) throws BlockException {
        try (Connection client = guest.connect(victim.uri())) {
            // Most regions are then marked, so that a write needs only the page cache.
            client.write(100);
            client.flush();
            client.write(10);
            victim.drives.run(fault + " data");
            client.write(20);
            client.flush();
            awaitStatus(victim, "secondary \\S+ failed");
            awaitStatus(other(victim), "primary .*");
            client.write(20);
            client.flush();
            victim.drives.run("repair data");
        }
    }

    /// No guest writes, so only the store of a switchover finds the drive hung.
    private void hangDuringStore(String drive) throws Exception {
        DriveHost victim = primary;
        victim.drives.run("hang " + drive);
        Future<?> switchover = background.submit(() -> victim.attempt("colo-switchover"));
        awaitStatus(secondary, "primary .*");
        try (Connection client = guest.connect(victim.uri())) {
            client.write(20);
            client.flush();
        }
        victim.drives.run("repair " + drive);
        switchover.get();
    }

    /// No working drive is left, so the primary keeps its role and the flush fails. Its restart keeps the page cache.
    private void failFlush(List<DriveHost> victims) throws BlockException {
        try (Connection client = guest.connect(primary.uri())) {
            client.write(100);
            client.flush();
            victims.forEach(host -> host.drives.run("fail data"));
            assertThrows(BlockException.class, () -> {
                client.write(100);
                client.flush();
            });
        }
        awaitStatus(primary, "primary degraded failed");
        victims.forEach(host -> host.drives.run("repair data"));
        primary.kill();
    }

    private Future<?> untilError(Callable<?> requests) {
        return background.submit(() -> {
            try {
                return requests.call();
            } catch (BlockException e) {
                return e;
            }
        });
    }

    private void loseSecondary() {
        secondary.cutPower();
        awaitStatus(primary, "primary degraded up-to-date");
    }

    private void createPair(Setup setup, List<String> environment) throws IOException {
        for (String name : List.of("a", "b")) {
            hosts.add(new DriveHost(directory.resolve(name), random.nextLong(), setup, environment));
        }
        startNodes();
        assertTrue(hosts.getFirst().attempt("colo-failover").has("return"));
        recover();
    }

    private void startNodes() {
        hosts.parallelStream().forEach(host -> host.start(other(host)));
    }

    /// Starts the nodes that are down, waits until the pair is in sync, and finds its primary.
    private void recover() {
        startNodes();
        await().atMost(TIMEOUT).untilAsserted(() -> {
            primary = hosts.get(hosts.getFirst().status().startsWith("primary") ? 0 : 1);
            secondary = other(primary);
            assertEquals(
                    List.of("primary running up-to-date", "secondary running up-to-date"),
                    List.of(primary.status(), secondary.status()));
        });
    }

    private void compareDrives() throws IOException {
        try (Connection client = guest.connect(primary.uri())) {
            client.flush();
        }
        hosts.forEach(DriveHost::suspend);
        hosts.forEach(DriveHost::cutPower);
        byte[] content = primary.content();
        assertEquals(-1, Arrays.mismatch(content, secondary.content()), DRIVES_DIFFER);
        guest.check(content);
    }

    private static void awaitStatus(DriveHost host, String pattern) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String status = host.status();
            assertTrue(status.matches(pattern), status + " is not " + pattern);
        });
    }

    private DriveHost anyHost() {
        return hosts.get(random.nextInt(2));
    }

    private DriveHost other(DriveHost host) {
        return hosts.get(1 - hosts.indexOf(host));
    }
}
