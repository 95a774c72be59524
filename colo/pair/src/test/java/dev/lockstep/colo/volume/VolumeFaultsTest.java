package dev.lockstep.colo.volume;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.volume.ClientHistory.Connection;
import dev.lockstep.colo.volume.ClientHistory.Rule;
import dev.lockstep.colo.volume.ClientHistory.Violation;
import dev.lockstep.colo.volume.Cluster.Protocol;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Runs the clients of real volumes through faults, and checks their [ClientHistory].
///
/// The seed chooses the faults and the requests, but not how the threads interleave.
@Slow
class VolumeFaultsTest {
    /// The blocks that clients use during a fault. As many more are written only before it.
    private static final int BUSY_BLOCKS = 6;

    private static final int FORMER_OWNERS_MAX = 2;
    private static final int LOST_REPLIES = 8;

    private enum Fault {
        MIGRATION,
        LOST_REPLIES,
        SWITCHOVER,
        FAILOVER,
        SECONDARY_KILLED,
        PRIMARY_STOPPED,
        PRIMARY_KILLED,
        SOLE_PRIMARY_KILLED,
        PRIMARY_LOSES_POWER,
        SOLE_PRIMARY_LOSES_POWER,
        ALL_LOSE_POWER,
        PRIMARY_TRUNCATED,
        WRITE_BACK_FAILS,
        SOLE_WRITE_BACK_FAILS;

        boolean needsSolePrimary() {
            return name().startsWith("SOLE_");
        }

        boolean needsAllNodes() {
            return !needsSolePrimary() && this != MIGRATION && this != LOST_REPLIES && this != PRIMARY_STOPPED;
        }

        /// Whether every copy of an unflushed write can be lost. All other faults are invisible to clients.
        boolean losesWrites() {
            return this == SOLE_PRIMARY_LOSES_POWER || this == ALL_LOSE_POWER || this == SOLE_WRITE_BACK_FAILS;
        }
    }

    private final Random random = Seeds.scrambled(Seeds.next("VolumeFaultsTest"));
    private final ClientHistory history = new ClientHistory();
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final List<Connection> readers = new ArrayList<>();

    /// The connections that have written, oldest first. The last one is the owner's.
    private final List<Connection> writers = new ArrayList<>();

    private final Set<Connection> failed = ConcurrentHashMap.newKeySet();
    private final Set<String> restartedHosts = ConcurrentHashMap.newKeySet();
    private final List<String> log = new ArrayList<>();
    private UnaryOperator<String> stateMutation = UnaryOperator.identity();
    private volatile boolean busy;
    private Cluster cluster;

    Protocol protocol() {
        return Protocol.PAIR;
    }

    @BeforeEach
    void startCluster(@TempDir Path directory) throws Exception {
        cluster = new Cluster(directory, protocol());
        cluster.start();
    }

    @AfterEach
    void stopCluster() throws IOException {
        busy = false;
        connections().forEach(connection -> connection.device.close());
        cluster.close();
        threads.close();
    }

    @Test
    void the_volume_keeps_its_guarantees_through_every_fault() throws Exception {
        moveOwner("c");
        for (int pass = 0; pass < Rounds.of(1); pass++) {
            List<Fault> faults = new ArrayList<>(List.of(Fault.values()));
            Collections.shuffle(faults, random);
            for (Fault fault : faults) {
                prepare(fault);
                if (random.nextInt(3) == 0) {
                    moveOwner(anotherHost());
                }
                run(fault, random.nextInt(5) > 0);
            }
        }
        Optional<Violation> violation = history.violation();
        violation.ifPresent(_ -> System.out.println(history.describe()));
        assertEquals(Optional.empty(), violation, log::toString);
    }

    @ParameterizedTest
    @ValueSource(strings = {"a", "c"})
    void a_client_finds_out_that_a_failed_write_back_has_lost_its_writes(String host) throws Exception {
        prepare(Fault.SOLE_WRITE_BACK_FAILS);
        Connection owner = moveOwner(host);
        run(Fault.SOLE_WRITE_BACK_FAILS, false);
        assertTrue(failed.contains(owner));
        assertEquals(Optional.empty(), history.violation());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_held_write_of_a_client_that_has_gone_does_not_overwrite_newer_data(boolean isKilled) throws Exception {
        RemoteDevice gone = cluster.connect("c");
        cluster.link("c").setCut(true);
        threads.submit(() -> {
            gone.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
            return null;
        });
        Cluster.until(() -> cluster.clients("c").path("waitingRequests").asInt() > 0);
        if (isKilled) {
            gone.abort(new BlockException(Kind.GONE, "killed"));
        }
        gone.close();

        try (RemoteDevice newer = cluster.connect("d")) {
            newer.write(0, ByteBuffer.wrap(new byte[] {2}), WriteFlag.DURABLE);
            cluster.link("c").setCut(false);
            Cluster.until(() -> cluster.clients("c").path("connections").asInt() == 0);

            assertEquals(2, DiskModel.read(newer, 0, 1)[0]);
            newer.write(0, ByteBuffer.wrap(new byte[] {3}), WriteFlag.DURABLE);
        }
    }

    @Test
    void a_write_before_a_disconnect_completes_on_a_host_that_has_lost_ownership_unnoticed() throws Exception {
        for (byte round = 0; round < 6; round++) {
            assertEquals(0, cluster.writeAndDisconnect(round % 2 == 0 ? "c" : "d", round));
        }
    }

    @Test
    void a_commit_is_one_request_to_each_peer_and_survives_a_power_cut() throws Exception {
        for (String host : List.of("a", "b", "c")) {
            Connection owner = moveOwner(host);
            establishCommitPattern(owner);
            List<VolatileDisk> peers =
                    cluster.others("a").stream().map(cluster::disk).toList();
            Map<VolatileDisk, Integer> before = peers.stream().collect(Collectors.toMap(it -> it, VolatileDisk::syncs));
            FutureTask<Boolean> write = new FutureTask<>(() -> owner.write(BUSY_BLOCKS, false));
            // A second request would follow the end of the primary's own write.
            cluster.disk("a").holdDuring(() -> {
                threads.execute(write);
                Cluster.until(() -> peers.stream().allMatch(it -> it.syncs() > before.getOrDefault(it, 0)));
                assertFalse(write.isDone());
            });
            assertTrue(write.get());
            // A flush that reached the peer would wait for its disk.
            peers.getFirst().holdDuring(() -> {
                assertTrue(owner.flush());
                assertEquals(State.RUNNING, cluster.node("a").status().state());
            });
        }
        // A secondary flushes its disk when it loses its primary, so the primary is the last to fail.
        cutPower(cluster.nodes().reversed());
        cluster.awaitServing();
        assertTrue(writers.getLast().read(BUSY_BLOCKS));
        assertEquals(Optional.empty(), history.violation());
    }

    @ParameterizedTest
    @CsvSource({"a, IO", "a, NO_SPACE", "b, NO_SPACE"})
    void a_committing_client_does_not_notice_a_failed_sync_on_one_node(String host, Kind error) throws Exception {
        Connection owner = moveOwner("c");
        Connection other = addWriter("c");
        establishCommitPattern(owner);
        assertTrue(other.flush() && other.write(BUSY_BLOCKS, false));
        cluster.disk(host).setWriteBackError(error);
        cluster.disk(host).setWriteBackFails(true);

        assertTrue(owner.commit(1));

        cluster.awaitDiskFailed(host, true);
        cluster.disk(host).setWriteBackFails(false);
        cluster.awaitRunning();
        audit();
        assertEquals(Set.of(), failed);
        assertEquals(Optional.empty(), history.violation());
        assertEquals(
                -1, Files.mismatch(cluster.disk("a").file(), cluster.disk("b").file()));
    }

    private void establishCommitPattern(Connection owner) {
        for (int commit = 0; commit <= CommitPattern.COMMITS_MIN; commit++) {
            assertTrue(owner.commit(commit), log::toString);
        }
    }

    /// Lets a client write, and cuts the power of two nodes while the third, which keeps the writes, does not respond.
    ///
    /// @return the client's connection, once the two nodes serve again
    Connection cutPowerWhileOneIsSilent() throws Exception {
        Connection owner = moveOwner("c");
        assertTrue(owner.write(1, true) && owner.write(BUSY_BLOCKS, false));
        long begin = history.now();
        // A secondary flushes its disk when it loses its primary.
        cluster.nodes().forEach(host -> cluster.disk(host).setWriteBackFails(!host.equals("a")));
        kill("a");
        for (String host : cluster.nodes()) {
            kill(host);
            cluster.disk(host).loseCache(_ -> true);
            cluster.disk(host).setWriteBackFails(false);
        }
        for (String host : cluster.others("a")) {
            start(host);
        }
        cluster.awaitServing();
        history.cacheLost(begin);
        Connection reader = history.record("d", cluster.connect("d"));
        readers.add(reader);
        assertTrue(reader.read(1), "a new client reads the durable write");
        assertEquals(Optional.empty(), history.violation());
        return owner;
    }

    @Test
    void a_client_finds_out_that_a_forced_promotion_has_lost_flushed_writes() throws Exception {
        Connection attached = history.record("c", cluster.connect("c"));
        readers.add(attached);
        Connection owner = moveOwner("b");
        for (String other : cluster.others("b").reversed()) {
            cluster.kill(other);
        }
        cluster.failOver();
        assertTrue(owner.write(0, true) && attached.read(0));
        cluster.kill("b");
        cluster.start("a");
        // A member's first claim only shows it the record that was stored while it was away.
        await().ignoreException(QmpException.class)
                .atMost(Duration.ofMinutes(1))
                .untilAsserted(() -> cluster.node("a").failover(FailoverTo.LATEST, true));
        assertFalse(attached.flush());
    }

    @Test
    void a_power_cut_is_reported_and_a_mutant_that_takes_it_for_a_clean_stop_is_caught() throws Exception {
        prepare(Fault.SOLE_PRIMARY_LOSES_POWER);
        Connection owner = moveOwner("c");
        run(Fault.SOLE_PRIMARY_KILLED, false);
        run(Fault.PRIMARY_STOPPED, false);
        run(Fault.SOLE_PRIMARY_LOSES_POWER, false);
        assertTrue(failed.contains(owner));
        assertEquals(Optional.empty(), history.violation());

        stateMutation = text -> text.replace("open true", "open false");
        run(Fault.SOLE_PRIMARY_LOSES_POWER, false);
        assertEquals(
                Optional.of(Rule.LINEARIZABLE_AND_FLUSHED), history.violation().map(Violation::rule));
    }

    @Test
    void a_former_owner_that_returns_first_is_rejected_and_a_mutant_that_forgets_the_owner_is_caught()
            throws Exception {
        prepare(Fault.SOLE_PRIMARY_KILLED);
        for (Fault restart : List.of(Fault.PRIMARY_STOPPED, Fault.SOLE_PRIMARY_KILLED)) {
            moveOwner("c");
            moveOwner("d");
            run(restart, false);
        }
        assertEquals(Optional.empty(), history.violation());

        moveOwner("c");
        moveOwner("d");
        stateMutation = text -> text.replaceAll("owner .*\n", "");
        restart("a", false);
        cluster.link("c").setCut(false);
        boolean _ = writers.get(writers.size() - 2).write(0, false);
        assertEquals(
                Optional.of(Rule.FORMER_OWNER_CANNOT_WRITE), history.violation().map(Violation::rule));
    }

    private void prepare(Fault fault) throws Exception {
        if (fault.needsAllNodes()) {
            cluster.awaitRunning();
        } else if (fault.needsSolePrimary()) {
            String primary = cluster.primary();
            for (String host : cluster.nodes()) {
                if (!host.equals(primary)) {
                    kill(host);
                }
            }
            cluster.awaitServing();
        }
        replaceFailedConnections();
    }

    /// Makes another host the owner. An attached former owner is cut off, so that it does not learn of that.
    private Connection moveOwner(String host) throws Exception {
        if (!writers.isEmpty()) {
            Connection former = writers.getLast();
            assertTrue(former.flush(), log::toString);
            if (Cluster.ATTACHED.contains(former.host)) {
                cluster.link(former.host).setCut(true);
            }
        }
        return addWriter(host);
    }

    private Connection addWriter(String host) throws IOException {
        log.add("owner " + host);
        if (Cluster.ATTACHED.contains(host)) {
            cluster.link(host).setCut(false);
        }
        Connection owner = history.record(host, cluster.connect(host));
        writers.add(owner);
        assertTrue(owner.write(0, false), () -> owner.lastError + " after " + log);
        return owner;
    }

    private String anotherHost() {
        List<String> hosts = hosts().filter(host -> writers.isEmpty() || !host.equals(writers.getLast().host))
                .toList();
        return hosts.get(random.nextInt(hosts.size()));
    }

    private Stream<String> hosts() {
        return Stream.concat(cluster.nodes().stream(), Cluster.ATTACHED.stream());
    }

    private List<Connection> connections() {
        return Stream.concat(writers.stream(), readers.stream()).toList();
    }

    /// Injects a fault after unflushed writes, and then lets every client look for its effects.
    ///
    /// @param concurrent whether the clients also send requests during the fault
    private void run(Fault fault, boolean concurrent) throws Exception {
        log.add("%d: %s%s".formatted(history.now(), fault, concurrent ? " under load" : ""));
        Connection owner = writers.getLast();
        for (int block = 0; block < 2 * BUSY_BLOCKS; block++) {
            assertTrue(owner.write(block, false), log::toString);
        }
        List<Future<?>> clients = concurrent || fault == Fault.LOST_REPLIES ? startClients(owner) : List.of();
        long begin = history.now();
        inject(fault);
        cluster.awaitServing();
        for (String host : Cluster.ATTACHED) {
            cluster.link(host).setCut(false);
        }
        busy = false;
        for (Future<?> client : clients) {
            client.get();
        }
        if (fault.losesWrites()) {
            history.cacheLost(begin);
        }
        audit();
        for (Connection connection : connections()) {
            assertTrue(
                    !failed.contains(connection)
                            || restartedHosts.contains(connection.host)
                            || (fault.losesWrites() && connection.host.equals(owner.host))
                            || fault == Fault.SOLE_WRITE_BACK_FAILS,
                    () -> "a client on %s has noticed a fault that lost none of its writes (%s): %s"
                            .formatted(connection.host, connection.lastError, log));
        }
        replaceFailedConnections();
    }

    private List<Future<?>> startClients(Connection owner) {
        busy = true;
        // Frequent flushes would leave nothing to lose.
        int flushPercent = random.nextBoolean() ? 0 : 5;
        List<Future<?>> clients = new ArrayList<>();
        boolean commits = random.nextInt(3) == 0;
        for (Connection connection : connections()) {
            if (commits && connection.equals(owner)) {
                clients.add(startCommitting(owner));
                continue;
            }
            boolean writes = writers.contains(connection) && !(commits && connection.host.equals(owner.host));
            for (int thread = 0; thread < (connection.equals(owner) ? 3 : 1); thread++) {
                Random own = new Random(random.nextLong());
                clients.add(threads.submit(() -> {
                    while (busy && !failed.contains(connection)) {
                        request(connection, writes, flushPercent, own);
                        LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(own.nextInt(10)));
                    }
                }));
            }
        }
        return clients;
    }

    /// Lets the owner flush after each write, so that its writes are sent with FUA.
    private Future<?> startCommitting(Connection owner) {
        log.add("the owner commits");
        establishCommitPattern(owner);
        Random own = new Random(random.nextLong());
        return threads.submit(() -> {
            while (busy && !failed.contains(owner)) {
                if (owner.write(own.nextInt(BUSY_BLOCKS), false) && !owner.flush()) {
                    failed.add(owner);
                }
                LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(own.nextInt(10)));
            }
        });
    }

    private void request(Connection connection, boolean writes, int flushPercent, Random own) {
        int roll = own.nextInt(100);
        int block = own.nextInt(BUSY_BLOCKS);
        if (writes && roll >= 50) {
            // The writes of a former owner fail. The owner's are checked after the fault.
            boolean _ = connection.write(block, roll >= 95);
        } else if (!(roll < flushPercent ? connection.flush() : connection.read(block))) {
            failed.add(connection);
        }
    }

    /// Lets the former owners write before the owner does, and lets all clients flush and read.
    private void audit() {
        for (Connection writer : writers) {
            if (!writer.write(0, false) && writer.equals(writers.getLast())) {
                failed.add(writer);
            }
        }
        for (Connection connection : connections()) {
            boolean works = connection.flush();
            for (int block = 0; block < 2 * BUSY_BLOCKS; block++) {
                works &= connection.read(block);
            }
            if (!works) {
                failed.add(connection);
            }
        }
    }

    /// Closes the connections that are of no further use, and leaves an owner, and a reader on each host.
    private void replaceFailedConnections() throws IOException {
        List<Connection> ended = new ArrayList<>(connections().stream()
                .filter(it -> failed.contains(it) || restartedHosts.contains(it.host))
                .toList());
        ended.addAll(writers.subList(0, Math.max(0, writers.size() - 1 - FORMER_OWNERS_MAX)));
        boolean ownerEnded = !writers.isEmpty() && ended.contains(writers.getLast());
        String nextOwner = ownerEnded ? Cluster.ATTACHED.get(random.nextInt(Cluster.ATTACHED.size())) : "";
        ended.forEach(connection -> connection.device.close());
        writers.removeAll(ended);
        readers.removeAll(ended);
        restartedHosts.clear();
        for (String host : hosts().toList()) {
            if (readers.stream().noneMatch(reader -> reader.host.equals(host))) {
                readers.add(history.record(host, cluster.connect(host)));
            }
        }
        if (ownerEnded) {
            addWriter(nextOwner);
        }
    }

    private void inject(Fault fault) throws Exception {
        String primary = cluster.primary();
        String secondary = cluster.others(primary).getFirst();
        switch (fault) {
            case MIGRATION -> addWriter(anotherHost());
            case LOST_REPLIES -> loseReplies();
            case SWITCHOVER -> cluster.node(primary).switchover();
            case FAILOVER -> {
                kill(primary);
                cluster.failOver();
            }
            case SECONDARY_KILLED -> kill(secondary);
            case PRIMARY_STOPPED -> restart(primary, false);
            case PRIMARY_KILLED, SOLE_PRIMARY_KILLED -> restart(primary, true);
            case PRIMARY_LOSES_POWER, SOLE_PRIMARY_LOSES_POWER -> cutPower(List.of(primary));
            case ALL_LOSE_POWER ->
                cutPower(Stream.concat(Stream.of(primary), cluster.others(primary).stream())
                        .toList());
            case PRIMARY_TRUNCATED -> truncate(primary);
            case WRITE_BACK_FAILS, SOLE_WRITE_BACK_FAILS -> failWriteBack(primary);
        }
    }

    private void loseReplies() throws IOException {
        for (String host : Cluster.ATTACHED) {
            cluster.link(host).setCut(false);
            for (int reply = 0; reply < LOST_REPLIES; reply++) {
                cluster.link(host).loseReply(1 + random.nextInt(10));
                Cluster.until(cluster.link(host)::hasLostReply);
            }
        }
    }

    private void kill(String host) throws IOException {
        restartedHosts.add(host);
        cluster.kill(host);
    }

    private void restart(String host, boolean killed) throws Exception {
        if (killed) {
            kill(host);
        } else {
            restartedHosts.add(host);
            cluster.stop(host);
        }
        start(host);
    }

    private void cutPower(List<String> hosts) throws Exception {
        for (String host : hosts) {
            kill(host);
            // One block that the clients do not write again is always lost.
            long lost = random.nextLong() | 1L << BUSY_BLOCKS;
            cluster.disk(host).loseCache(block -> (lost >> block & 1) != 0);
        }
        for (String host : hosts) {
            start(host);
        }
    }

    private void start(String host) throws Exception {
        cluster.editState(host, stateMutation);
        cluster.start(host);
    }

    /// Empties the image, and reads from it so that the node notices.
    private void truncate(String primary) throws IOException {
        cluster.disk(primary).truncate();
        Connection bystander = history.record(primary, cluster.connect(primary));
        assertTrue(bystander.read(BUSY_BLOCKS), log::toString);
        bystander.device.close();
    }

    /// Fails the flush of a client that has not written, so that the owner gets no error from it.
    private void failWriteBack(String primary) throws Exception {
        boolean alone = cluster.nodes().size() == 1;
        cluster.disk(primary).setWriteBackFails(true);
        Connection bystander = history.record(primary, cluster.connect(primary));
        assertEquals(!alone, bystander.flush(), log::toString);
        bystander.device.close();
        cluster.awaitDiskFailed(primary, true);
        cluster.disk(primary).setWriteBackFails(false);
        cluster.awaitDiskFailed(primary, false);
    }
}
