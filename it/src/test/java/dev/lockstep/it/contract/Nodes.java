package dev.lockstep.it.contract;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.it.contract.Cell.Damage;
import dev.lockstep.it.contract.Cell.Kind;
import dev.lockstep.it.contract.Cell.Part;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.LongFunction;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// A pair without an arbiter, or the members of a volume.
final class Nodes extends Redundancy {
    private final ArbiterOptions arbiter;
    private final String volume;
    private final Map<Integer, ReplicaNode> nodes = new TreeMap<>();
    private final Set<Nonce> snapshots = new HashSet<>();
    private final Set<Nonce> deleted = new HashSet<>();
    private @Nullable RemoteDevice client;
    private int clientHost;
    private int attempts;
    private SpaceGuard snapshotSpace = SpaceGuard.NONE;

    Nodes(Cell cell, Path directory, Judge judge, ArbiterOptions arbiter) {
        super(cell, directory, judge);
        this.arbiter = arbiter;
        volume = String.valueOf(directory.getFileName());
    }

    /// Makes the members use the redo log from their first durable write on.
    Nodes withRedoLog() {
        snapshotSpace = new SpaceGuard() {
            @Override
            public void admit(long bytes) {}

            @Override
            public boolean admitsLog(int recentWrites) {
                return true;
            }
        };
        return this;
    }

    @Override
    List<String> files(Part part) {
        return switch (part) {
            case DATA -> List.of(IMAGE);
            case CHECKSUMS -> List.of("state.crc", "state.bad*");
            case BITMAP -> List.of("state.regions", "state.dirty");
            case JOURNAL -> List.of("state.snapshots**", "buffers/*");
            case STATE -> List.of("state", "state.[01]", "state.tmp");
        };
    }

    @Override
    int firstChecksum() {
        return 2 << 20;
    }

    @Override
    UnsyncedChecksums watchChecksums(int copy) throws IOException {
        return new UnsyncedChecksums(host(copy).resolve("state.crc"), firstChecksum());
    }

    @Override
    void create() throws Exception {
        for (int copy : copies()) {
            Files.createDirectory(host(copy).resolve(cell.kind().hasMembers() ? "state.snapshots" : "buffers"));
            start(copy);
        }
        until("the first promotion", () -> accepts(() -> node(0).failover(FailoverTo.LATEST, true)));
        recover();
    }

    private void start(int copy) throws IOException, InterruptedException {
        NodeOptions.Builder options = NodeOptions.builder(volume, Disks.lone(image(copy), "raw"))
                .mode(Mode.SYNC)
                .state(host(copy).resolve("state"))
                .export(socket(copy, "guest"))
                .listen(socket(copy, "target"))
                .monitor(socket(copy, "monitor"))
                .heartbeatTimeout(Duration.ofSeconds(cell.kind().hasMembers() ? 5 : 30))
                .ioTimeout(Duration.ofSeconds(cell.has(Damage.SLOW_READ_ERROR) ? 10 : 30))
                .clientTimeout(TIMEOUT);
        if (cell.kind().hasMembers()) {
            options.members(name(copy), copies().stream().map(this::member).toList())
                    .snapshotSpace(snapshotSpace)
                    .arbiter(arbiter);
        } else {
            options.peer(socket(1 - copy, "target"), socket(1 - copy, "monitor"));
        }
        if (cell.kind().hasCheckpoints()) {
            options.mode(cell.has(Kind.PAIR_COLO) ? Mode.COLO : Mode.CHECKPOINT)
                    .buffers(new Buffers.Durable(host(copy).resolve("buffers")));
        }
        nodes.put(copy, ReplicaNode.start(options.build()));
        retainSnapshots();
    }

    private Member member(int copy) {
        return new Member(
                name(copy),
                socket(copy, "target").toString(),
                socket(copy, "monitor").toString());
    }

    private Address socket(int copy, String kind) {
        return new Address.Unix(directory.resolve(name(copy) + "." + kind));
    }

    @Override
    void start() throws Exception {
        for (int copy : copies().reversed()) {
            try {
                if (!nodes.containsKey(copy)) {
                    start(copy);
                }
            } catch (IOException e) {
                boolean lacksMeans = cell.has(Damage.NO_SPACE) || !Files.exists(image(copy));
                if (copy != cell.victim() || !lacksMeans) {
                    throw e;
                }
                releaseWrites(1 - copy);
            }
        }
    }

    /// Follows the advice for the primary of a pair whose peer has crashed and cannot start.
    private void releaseWrites(int copy) throws Exception {
        if (cell.kind().isPair()
                && nodes.containsKey(copy)
                && node(copy).status().role() == Role.PRIMARY) {
            node(copy).goAlone();
        }
    }

    @Override
    void stop(List<Integer> copies) throws Exception {
        disconnect();
        // All stop at once, or the first would become outdated.
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Map<Integer, Future<?>> stops = new TreeMap<>();
            for (int copy : copies) {
                ReplicaNode node = Objects.requireNonNull(nodes.remove(copy));
                stops.put(copy, threads.submit(() -> {
                    node.close();
                    return true;
                }));
            }
            // The damaged copy may report that it could not stop cleanly.
            stops.keySet().remove(cell.victim());
            for (Future<?> stop : stops.values()) {
                stop.get();
            }
        }
    }

    @Override
    void crash(List<Integer> copies) {
        for (int copy : copies) {
            try {
                Objects.requireNonNull(nodes.remove(copy)).crash();
            } catch (IOException _) {
                // The drive rejects the last flush.
            }
        }
        if (copies.contains(clientHost)) {
            disconnect();
        }
    }

    @Override
    BlockDevice client() throws Exception {
        if (client != null && judge.waives(Clause.UNATTENDED)) {
            int _ = awaitPrimary();
        }
        if (client == null) {
            clientHost = awaitPrimary();
            client = connect(clientHost);
        }
        return client;
    }

    RemoteDevice connect(int copy) throws IOException {
        return RemoteDevice.open(
                RemoteOptions.of(node(copy).guestExports().getFirst()).withDeadlines(TIMEOUT, TIMEOUT));
    }

    @Override
    void disconnect() {
        RemoteDevice last = client;
        client = null;
        if (last != null) {
            last.close();
        }
    }

    /// Waits until a node serves. Where a limit expects that none will, the operator helps.
    private int awaitPrimary() {
        long deadline = System.nanoTime()
                + Duration.ofSeconds(cell.kind().hasMembers() ? 25 : 10).toNanos();
        boolean mayHelp = judge.waives(Clause.UNATTENDED);
        AtomicInteger found = new AtomicInteger();
        until("a serving primary", () -> {
            found.set(-1);
            for (int copy : nodes.keySet()) {
                Status status = node(copy).status();
                // This saves the seconds for which a primary waits before it resynchronises a peer.
                if (status.role() == Role.PRIMARY
                        && status.state() == State.DEGRADED
                        && nodes.size() == cell.kind().copies) {
                    resync(copy);
                }
                if (serves(status)) {
                    found.set(copy);
                }
            }
            if (found.get() < 0 && mayHelp && System.nanoTime() - deadline > 0) {
                judge.breach(Clause.UNATTENDED, "no node serves");
                help();
            }
            return found.get() >= 0;
        });
        return found.get();
    }

    /// Starts a resync, and follows the advice if the damaged copy is protected because it has lost both slots.
    private void resync(int primary) throws Exception {
        String report = node(primary).status().toString();
        try {
            node(primary).resync(false);
        } catch (QmpException e) {
            report = e.description();
        }
        Path host = host(cell.victim());
        boolean hasNoState = Files.notExists(host.resolve("state.0")) && Files.notExists(host.resolve("state.1"));
        if (hasNoState && report.contains("has data that this node's disk lacks")) {
            judge.breach(Clause.DECIDED, "the resync needs --force");
            boolean _ = accepts(() -> node(primary).resync(true));
        }
    }

    private void help() throws Exception {
        if (cell.has(Damage.NO_SPACE)) {
            judge.repairDrive();
            revive();
        } else {
            boolean _ = accepts(() -> node(1 - cell.victim()).failover(FailoverTo.LATEST, true));
        }
    }

    private static boolean serves(Status status) {
        return status.role() == Role.PRIMARY
                && Boolean.TRUE.equals(status.health().canServe());
    }

    private static boolean accepts(Step command) throws Exception {
        try {
            command.run();
            return true;
        } catch (QmpException _) {
            return false;
        }
    }

    @Override
    void recover() {
        until("all copies in sync", () -> {
            revive();
            int _ = awaitPrimary();
            return Files.exists(image(cell.victim())) && isInSync();
        });
    }

    /// Follows the advice for a node that has failed, or has not started.
    private void revive() throws Exception {
        int victim = cell.victim();
        if (nodes.containsKey(victim) && health(victim).disk() == DiskState.FAILED && !cell.has(Part.DATA)) {
            judge.repairDrive();
        }
        if (nodes.containsKey(victim) && node(victim).status().state() == State.FAILED) {
            judge.repairDrive();
            stop(List.of(victim));
        }
        if (!nodes.containsKey(victim)) {
            if (!Files.exists(image(victim))) {
                createImage(victim, Files.size(image(1 - victim)));
            }
            start(victim);
        }
    }

    boolean isInSync() {
        return nodes.values().stream()
                .map(ReplicaNode::status)
                .allMatch(it -> it.state() == State.RUNNING && it.inSync());
    }

    /// Makes a copy the primary.
    void switchover(int copy) throws Exception {
        int primary = awaitPrimary();
        if (primary == copy) {
            return;
        }
        if (cell.has(Kind.PAIR_COLO)) {
            disconnect();
        }
        if (cell.kind().hasMembers()) {
            node(primary).switchover(name(copy));
        } else {
            node(primary).switchover();
        }
    }

    @Override
    void grow(long bytes) throws Exception {
        disconnect();
        assertEquals(bytes, node(awaitPrimary()).grow("", bytes));
    }

    void checkpoint() throws Exception {
        node(awaitPrimary()).checkpoint();
    }

    /// Promotes the secondary to its checkpoint. The primary is down.
    void rollBack() throws Exception {
        disconnect();
        until("the loss of the primary", () -> node(1).status().state() != State.RUNNING);
        node(1).failover(FailoverTo.CHECKPOINT, false);
    }

    Nonce snapshot() throws Exception {
        Nonce id = new Nonce(1, ++attempts);
        ReplicaSnapshots primary = node(awaitPrimary()).snapshots();
        primary.prepare(id);
        primary.hold(id);
        primary.cut(id);
        primary.awaitDurable(id);
        snapshots.add(id);
        retainSnapshots();
        return id;
    }

    void deleteSnapshot(Nonce id) {
        snapshots.remove(id);
        deleted.add(id);
        retainSnapshots();
    }

    private void retainSnapshots() {
        if (!snapshots.isEmpty()) {
            nodes.values().forEach(node -> node.snapshots().retain(Set.copyOf(snapshots), Set.copyOf(deleted)));
        }
    }

    /// Waits until every member has a snapshot, and has stopped deleting the files of others.
    void awaitSnapshot(Nonce id) {
        Set<String> ids = deleted.stream().map(Nonce::toString).collect(Collectors.toSet());
        until(
                "the snapshot on every member",
                () -> copies().stream()
                        .allMatch(copy ->
                                hasSnapshot(copy, id) && !node(copy).snapshots().isReclaiming(ids)));
    }

    private boolean hasSnapshot(int copy, Nonce id) {
        return nodes.containsKey(copy)
                && node(copy).snapshots().list().stream().anyMatch(it -> it.id().equals(id));
    }

    /// Reverts as the cluster's service does, which first checks the primary's copy of the snapshot.
    void revert(Nonce id) throws Exception {
        disconnect();
        ReplicaSnapshots primary = node(awaitPrimary()).snapshots();
        if (primary.revertNeeds(id, true).lostBytes() > 0) {
            throw new IOException("the primary's copy of the snapshot has lost blocks");
        }
        primary.revert(id);
    }

    /// Reads a member's copy of a snapshot; empty if it reports that it cannot. The cluster then reads another one.
    Optional<byte[]> readSnapshot(int copy, Nonce id) {
        if (!hasSnapshot(copy, id)) {
            return Optional.empty();
        }
        try (BlockDevice view = node(copy).snapshots().open(id)) {
            return Optional.of(DiskModel.read(Gate.readOnly(view), 0, (int) view.size()));
        } catch (BlockException _) {
            return Optional.empty();
        }
    }

    @Override
    boolean verify() throws Exception {
        return scan(offset -> VerifyRequest.of(offset, false)).stream()
                        .allMatch(it -> it.verified().differing().isEmpty()
                                && it.verified().snapshots().isEmpty())
                && isInSync()
                && nodes.values().stream()
                        .flatMap(it -> it.integrity().stream())
                        .allMatch(it -> it.lostBytes() == 0);
    }

    @Override
    void repair() throws Exception {
        if (scan(offset -> VerifyRequest.of(offset, true)).stream().anyMatch(it -> it.differingBytes() > 0)) {
            judge.breach(Clause.DECIDED, "the repair needs --prefer");
            // Where a bitmap lacks a mark, the client has seen the primary's version.
            int good = cell.has(Part.BITMAP) ? awaitPrimary() : 1 - cell.victim();
            String preferred =
                    cell.kind().hasMembers() ? name(good) : node(good).status().roleLabel();
            List<VerifyStep> _ = scan(offset -> VerifyRequest.preferring(offset, preferred));
        }
    }

    private List<VerifyStep> scan(LongFunction<VerifyRequest> request) throws IOException {
        ReplicaNode primary = node(awaitPrimary());
        List<VerifyStep> steps = new ArrayList<>();
        long offset = 0;
        do {
            steps.add(primary.verify(request.apply(offset)));
            offset = steps.getLast().verified().endBytes();
        } while (offset < steps.getLast().verified().diskBytes());
        return steps;
    }

    private ReplicaNode node(int copy) {
        return Objects.requireNonNull(nodes.get(copy));
    }

    private Status.Health health(int copy) {
        return node(copy).status().health();
    }

    @Override
    public void close() {
        crash(List.copyOf(nodes.keySet()));
    }

    @Override
    public String toString() {
        return nodes.keySet().stream().map(this::describe).collect(Collectors.joining());
    }

    private String describe(int copy) {
        Status status = node(copy).status();
        return "%n    %s: %s %s %s, error: %s, advice: %s, %s"
                .formatted(
                        name(copy),
                        status.role(),
                        status.state(),
                        health(copy).disk(),
                        status.error(),
                        status.advice(),
                        node(copy).integrity().orElse(null));
    }
}
