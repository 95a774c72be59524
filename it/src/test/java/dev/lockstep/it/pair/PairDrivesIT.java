package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.FlushingGuest;
import dev.lockstep.it.FlushingGuest.Connection;
import dev.lockstep.it.Peer;
import dev.lockstep.it.pair.DriveHost.Setup;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.stream.Collectors;
import org.awaitility.core.ConditionFactory;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import tools.jackson.databind.JsonNode;

/// Runs a pair, and three members with etcd, on real file systems whose drives lose power, fail writes and hang.
///
/// After each fault the nodes must return to sync without an operator. All hosts then lose power and boot. Their
/// drives must be equal, and hold every write that the guest has flushed.
///
/// Each fault runs in one [Layout], and in the soak in all. `-Dlockstep.faults=A,B` selects faults, and
/// `-Dlockstep.layouts=A,B` layouts.
@SuppressWarnings("NullAway.Init")
@NeedsRoot
class PairDrivesIT {
    private static final String DRIVES_DIFFER = "the first offset at which the drives differ";
    private static final String FAILED_PRIMARY = "primary degraded failed";

    /// Inline writes may pin all carriers of the virtual threads but one. Half of the layouts have only that one, so
    /// that any other call that pins it on a hung drive stops the node.
    private static final String ONE_CARRIER = "LOCKSTEP_JAVA_OPTS=-Djdk.virtualThreadScheduler.parallelism=1 "
            + System.getenv().getOrDefault("LOCKSTEP_JAVA_OPTS", "");

    /// Leaves the write-intent bitmap to the kernel's write-back, once the file `$LATE` exists. It does the same to the
    /// checksums' bitmap, because a node also resynchronises the regions that are marked there.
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
            if (readlink(link, name, sizeof name - 1) > 0 && (strstr(name, ".regions") || strstr(name, ".dirty"))
                    && !access(getenv("LATE"), F_OK))
                return 0;
            return syscall(SYS_fdatasync, fd);
        }
        """;

    /// A replication protocol, and what it runs on.
    enum Layout {
        PAIR_EXT4(2, new Setup("ext4", "raw", "state", "--mode sync")),
        PAIR_XFS(2, new Setup("xfs", "qcow2", "data", "--mode checkpoint --durable --buffers BUFFERS")),
        MEMBERS_EXT4(3, new Setup("ext4", "raw", "state", "--mode sync")),
        MEMBERS_XFS(3, new Setup("xfs", "qcow2", "data", "--mode sync"));

        final int hosts;

        @SuppressWarnings("ImmutableEnumChecker")
        final Setup setup;

        Layout(int hosts, Setup setup) {
            this.hosts = hosts;
            this.setup = setup;
        }
    }

    private enum DriveFault {
        CUT_PRIMARY(Layout.PAIR_XFS),
        CUT_SECONDARY(Layout.MEMBERS_XFS),
        CUT_ALL(Layout.PAIR_XFS),
        CUT_LONE_PRIMARY(Layout.MEMBERS_EXT4),
        /// Needs a drive for the state.
        CUT_DURING_MARK(Layout.PAIR_EXT4),
        CUT_AFTER_STOP(Layout.MEMBERS_EXT4),
        FAIL_PRIMARY(Layout.PAIR_EXT4),
        FAIL_SECONDARY(Layout.MEMBERS_EXT4),
        FAIL_ALL(Layout.PAIR_EXT4),
        FAIL_LONE_PRIMARY(Layout.PAIR_EXT4),
        FREEZE_PRIMARY(Layout.MEMBERS_XFS),
        FREEZE_SECONDARY(Layout.PAIR_XFS),
        HANG_PRIMARY(Layout.PAIR_XFS),
        HANG_STATE(Layout.PAIR_EXT4);

        /// Where the fault runs outside the soak.
        final Layout usualLayout;

        DriveFault(Layout usualLayout) {
            this.usualLayout = usualLayout;
        }
    }

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.get());
    private final FlushingGuest guest = new FlushingGuest(Seeds.get());
    private final ExecutorService background = Executors.newCachedThreadPool();
    private final List<DriveHost> hosts = new ArrayList<>();
    private DriveHost primary;
    private @Nullable Etcd etcd;

    @AfterEach
    void stop() {
        hosts.forEach(DriveHost::close);
        background.close();
        if (etcd != null) {
            etcd.close();
        }
    }

    @ParameterizedTest
    @MethodSource("layouts")
    void the_drives_stay_equal_and_keep_flushed_writes(Layout layout) throws Exception {
        List<DriveFault> faults = faults(layout);
        createHosts(layout, layout.setup.fileSystem().equals("xfs") ? List.of(ONE_CARRIER) : List.of());
        for (int round = 0; round < Rounds.of(faults.size()); round++) {
            DriveFault fault = faults.get(round % faults.size());
            long start = System.nanoTime();
            try {
                recover();
                inject(fault, layout.setup);
                recover();
                compareDrives();
            } catch (Exception | AssertionError e) {
                hosts.forEach(System.out::println);
                throw new AssertionError("seed %d, round %d, %s: %s".formatted(Seeds.get(), round, fault, e), e);
            }
            System.out.printf(
                    "PairDrivesIT: %s survived %s in %d s%n",
                    layout, fault, Duration.ofNanos(System.nanoTime() - start).toSeconds());
        }
    }

    @Test
    void a_write_intent_bitmap_that_is_written_too_late_is_caught() throws Exception {
        Path source = Files.writeString(directory.resolve("late.c"), LATE_BITMAP);
        Path library = directory.resolve("late.so");
        Path late = directory.resolve("late");
        Peer.run("gcc", "-shared", "-fPIC", "-o", library.toString(), source.toString())
                .expectSuccess();
        createHosts(Layout.PAIR_EXT4, List.of("LD_PRELOAD=" + library, "LATE=" + late));
        loseSecondaries();
        Files.createFile(late);
        cutLonePrimary();
        Files.delete(late);
        recover();
        AssertionError caught = assertThrows(AssertionError.class, this::compareDrives);
        assertTrue(String.valueOf(caught.getMessage()).contains(DRIVES_DIFFER), caught::toString);
    }

    static List<Layout> layouts() {
        return selected("lockstep.layouts", Layout::valueOf).orElse(List.of(Layout.values()));
    }

    private static List<DriveFault> faults(Layout layout) {
        List<DriveFault> faults = new ArrayList<>(List.of(DriveFault.values()));
        faults.removeIf(fault -> fault.usualLayout != layout && !Rounds.isSoak());
        if (layout.setup.stateDrive().equals("data")) {
            faults.remove(DriveFault.CUT_DURING_MARK);
        }
        Collections.shuffle(faults, Seeds.scrambled(Seeds.get() + layout.name().hashCode()));
        return selected("lockstep.faults", DriveFault::valueOf).orElse(faults);
    }

    private static <T> Optional<List<T>> selected(String property, Function<String, T> parser) {
        return Optional.ofNullable(System.getProperty(property))
                .map(names -> Arrays.stream(names.split(",")).map(parser).toList());
    }

    private void inject(DriveFault fault, Setup setup) throws Exception {
        switch (fault) {
            case CUT_PRIMARY -> cutUnderLoad(List.of(primary));
            case CUT_SECONDARY -> cutUnderLoad(List.of(secondary()));
            case CUT_ALL -> cutUnderLoad(hosts);
            case CUT_LONE_PRIMARY -> {
                loseSecondaries();
                cutLonePrimary();
            }
            case CUT_DURING_MARK -> cutDuringMark();
            case CUT_AFTER_STOP -> cutAfterStop();
            case FAIL_PRIMARY -> serveThrough("fail", primary);
            case FAIL_SECONDARY -> serveThrough("fail", secondary());
            case FAIL_ALL -> failFlush(hosts);
            case FAIL_LONE_PRIMARY -> {
                loseSecondaries();
                failFlush(List.of(primary));
            }
            case FREEZE_PRIMARY -> serveThrough("freeze", primary);
            case FREEZE_SECONDARY -> serveThrough("freeze", secondary());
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
            await().until(() -> flushes.get() >= wanted);
            victims.forEach(DriveHost::suspend);
            isCut.set(true);
            cutPower(victims);
            recover();
            load.get();
        }
    }

    /// The primary's drive keeps writes that were never flushed, and that the secondaries lack.
    private void cutLonePrimary() throws BlockException {
        try (Connection client = guest.connect(primary.uri())) {
            client.write(20);
            primary.drives.run("sync data disk");
            primary.cutPower();
        }
    }

    /// A write that reached the image before its mark was durable would stay there, and never be copied.
    private void cutDuringMark() throws Exception {
        loseSecondaries();
        try (Connection client = guest.connect(primary.uri())) {
            // The first write stores the volume's owner.
            client.write(1);
            primary.drives.run("hang state");
            Future<?> write = untilError(() -> {
                client.write(100);
                return null;
            });
            poll().until(() -> write.isDone() || primary.status().endsWith("failed"));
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
        others(primary).forEach(host -> host.node().signal("TERM"));
        primary.node().terminate();
        others(primary).forEach(host -> host.node().await());
        cutPower(hosts);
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
            awaitPrimaryOtherThan(victim);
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
        awaitPrimaryOtherThan(victim);
        try (Connection client = guest.connect(victim.uri())) {
            client.write(20);
            client.flush();
        }
        victim.drives.run("repair " + drive);
        switchover.get();
    }

    /// No working drive is left, so the flush fails. The primary's restart keeps the page cache.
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
        // A member may give up its role before etcd has recorded the loss of the others.
        if (etcd == null || victims.size() == 1) {
            // The role moves if the primary's drive fails a request before the secondary's does.
            poll().untilAsserted(() -> {
                List<String> statuses = victims.stream().map(DriveHost::status).toList();
                assertTrue(statuses.contains(FAILED_PRIMARY), statuses::toString);
                primary = victims.get(statuses.indexOf(FAILED_PRIMARY));
            });
        }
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

    private void loseSecondaries() {
        cutPower(others(primary));
        if (etcd == null) {
            awaitStatus(primary, "primary degraded \\S+");
            JsonNode reply = primary.attempt("colo-continue");
            assertTrue(reply.has("return"), reply::toString);
        }
        awaitStatus(primary, "primary degraded up-to-date");
    }

    /// Cuts the power of some hosts, none of which can react to the loss of another.
    private static void cutPower(List<DriveHost> victims) {
        victims.forEach(DriveHost::suspend);
        victims.parallelStream().forEach(DriveHost::cutPower);
    }

    private void createHosts(Layout layout, List<String> environment) throws IOException {
        for (String name : List.of("a", "b", "c").subList(0, layout.hosts)) {
            hosts.add(new DriveHost(directory.resolve(name), random.nextLong(), layout.setup, environment));
        }
        if (layout.hosts > 2) {
            etcd = new Etcd(directory);
        }
        startNodes();
        poll().untilAsserted(() -> {
            JsonNode reply = hosts.getFirst().attempt("colo-failover");
            assertTrue(reply.has("return"), reply::toString);
        });
        recover();
    }

    private void startNodes() {
        hosts.parallelStream().forEach(host -> host.start(protocolOptions(host)));
    }

    /// The members' minimum of 1 lets a primary continue alone, as in a pair. Their heartbeat timeout is shorter,
    /// because each new primary waits for that long.
    private String protocolOptions(DriveHost host) {
        if (etcd == null) {
            return others(host).getFirst().asPeer() + " --heartbeat-timeout 20";
        }
        return "%s --node %s %s --min-replicas 1 --heartbeat-timeout 4"
                .formatted(
                        hosts.stream().map(DriveHost::asMember).collect(Collectors.joining(" ")),
                        host.name(),
                        String.join(" ", etcd.options()));
    }

    /// Starts the nodes that are down, waits until all are in sync, and finds the primary.
    private void recover() {
        startNodes();
        List<String> inSync = new ArrayList<>(List.of("primary running up-to-date"));
        inSync.addAll(Collections.nCopies(hosts.size() - 1, "secondary running up-to-date"));
        poll().untilAsserted(() -> {
            List<String> statuses = hosts.stream().map(DriveHost::status).toList();
            assertEquals(inSync, statuses.stream().sorted().toList(), statuses::toString);
            primary = hosts.get(statuses.indexOf(inSync.getFirst()));
        });
    }

    private void compareDrives() throws IOException {
        try (Connection client = guest.connect(primary.uri())) {
            client.flush();
        }
        cutPower(hosts);
        byte[] content = primary.content();
        for (DriveHost host : others(primary)) {
            assertEquals(-1, Arrays.mismatch(content, host.content()), DRIVES_DIFFER + " on " + host.name());
        }
        guest.check(content);
    }

    private void awaitPrimaryOtherThan(DriveHost victim) {
        poll().until(() ->
                others(victim).stream().anyMatch(host -> host.status().startsWith("primary")));
    }

    private static void awaitStatus(DriveHost host, String pattern) {
        poll().untilAsserted(() -> {
            String status = host.status();
            assertTrue(status.matches(pattern), status + " is not " + pattern);
        });
    }

    /// Each status query opens a connection, so the default interval would take a processor from the nodes.
    private static ConditionFactory poll() {
        return await().pollDelay(Duration.ZERO).pollInterval(Duration.ofMillis(100));
    }

    private DriveHost anyHost() {
        return hosts.get(random.nextInt(hosts.size()));
    }

    private DriveHost secondary() {
        return others(primary).get(random.nextInt(hosts.size() - 1));
    }

    private List<DriveHost> others(DriveHost host) {
        return hosts.stream().filter(other -> !other.equals(host)).toList();
    }
}
