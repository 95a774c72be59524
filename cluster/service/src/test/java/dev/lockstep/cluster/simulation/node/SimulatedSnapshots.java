package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Boundary;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.SnapshotPhase;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;

/// The snapshots of a running replica, and the state machine's actions on its journal.
final class SimulatedSnapshots extends ReplicaSnapshots {
    private static final int BLOCK_BYTES = Image.BLOCK_BYTES;
    private static final Duration SLOW_COPY = Duration.ofSeconds(15);
    private static final Duration FAST_COPY = Duration.ofMillis(300);

    private final SimulatedReplica replica;
    private final StoredReplica stored;
    private Optional<Nonce> prepared = Optional.empty();

    SimulatedSnapshots(SimulatedReplica replica) {
        super(replica.volume.name, replica);
        this.replica = replica;
        stored = replica.stored;
    }

    /// Passes the boundaries to the state machine.
    void report() {
        replica.post(new Event.HistoryChanged(stored.journal.stream()
                .map(it -> new Boundary(it.id, it.durable ? Boundary.Kind.SNAPSHOT : Boundary.Kind.HIDDEN))
                .toList()));
    }

    void carryOut(Action.OnJournal action) {
        if (action instanceof Action.TakeSnapshot it && it.phase() == SnapshotPhase.CUT) {
            cutBoundary(it);
            return;
        }
        replica.begin(action.ticket(), () -> {
            try {
                switch (action) {
                    case Action.TakeSnapshot it -> runPhase(it);
                    case Action.DeleteBoundary it -> {
                        stored.image.requireWorking();
                        stored.journal.removeIf(entry -> entry.id.equals(it.id()));
                    }
                    case Action.CopySnapshots it -> copy(it);
                    case Action.Revert it -> writeBack(committed(it.id()));
                }
            } finally {
                report();
            }
        });
    }

    private void cutBoundary(Action.TakeSnapshot action) {
        if (!prepared.equals(Optional.of(action.id()))) {
            replica.post(new Event.Failed(action.ticket(), FailureSource.LOCAL, "the snapshot is not prepared"));
            return;
        }
        prepared = Optional.empty();
        stored.journal.add(new StoredReplica.Entry(action.id(), stored.size, Time.nanos()));
        report();
        replica.post(new Event.Done(action.ticket()));
    }

    private void runPhase(Action.TakeSnapshot action) throws BlockException {
        switch (action.phase()) {
            case PREPARE -> {
                stored.image.requireWorking();
                prepared = Optional.of(action.id());
            }
            case FLUSH -> replica.disk.flush();
            case COMMIT -> {
                replica.disk.flush();
                boundary(action.id()).durable = !action.anchor();
            }
            case CUT, HOLD, ABORT -> throw new IllegalArgumentException("not a long phase: " + action);
        }
    }

    /// Copies snapshots. The wanted ones are fixed at the start, and one that the holder has sent is installed even if
    /// it is deleted meanwhile.
    private void copy(Action.CopySnapshots action) throws IOException, InterruptedException {
        var random = Simulator.current().random();
        long nanos = random.nextLong(1, (random.nextInt(4) == 0 ? SLOW_COPY : FAST_COPY).toNanos());
        long untilSent = random.nextLong(nanos) / 2;
        List<Nonce> ids = action.ids().stream()
                .sorted(Comparator.comparing(Nonce::toString))
                .toList();
        replica.log("copies the snapshots %s from %s".formatted(ids, action.holder()));
        Time.sleep(Duration.ofNanos(untilSent));
        List<StoredReplica.Entry> sent =
                replica.peers.call(action.holder(), holder -> holder.snapshots.send(ids, action.anchor()));
        for (StoredReplica.Entry entry : sent) {
            replica.disk.snapshotSpace.admitCopy((long) entry.saved.size() * BLOCK_BYTES);
            stored.image.requireSpace();
        }
        Time.sleep(Duration.ofNanos(nanos - untilSent));
        stored.image.requireSpace();
        replica.disk.flush();
        for (StoredReplica.Entry entry : sent) {
            boundary(action.anchor()).saved.forEach(entry.saved::putIfAbsent);
            if (stored.find(entry.id).isEmpty()) {
                stored.journal.add(entry);
                stored.journal.sort(Comparator.comparingLong(it -> it.cutNanos));
                replica.log("has copied the snapshot " + entry.id);
            }
        }
        for (Nonce id : ids) {
            if (stored.find(id).filter(it -> it.durable).isEmpty()) {
                throw new IOException("%s has no undamaged copy of the snapshot %s".formatted(action.holder(), id));
            }
        }
    }

    /// Returns copies of those of some snapshots that precede an anchor.
    private List<StoredReplica.Entry> send(List<Nonce> ids, Nonce anchor) {
        List<StoredReplica.Entry> copies = new ArrayList<>();
        for (StoredReplica.Entry entry : stored.journal) {
            if (entry.id.equals(anchor)) {
                return List.copyOf(copies);
            }
            if (entry.durable && ids.contains(entry.id)) {
                copies.add(new StoredReplica.Entry(entry.id, entry.size, entry.cutNanos));
                copies.getLast().saved.putAll(entry.saved);
                copies.getLast().durable = true;
            }
        }
        return List.of();
    }

    private void writeBack(StoredReplica.Entry snapshot) throws IOException, InterruptedException {
        replica.log("reverts to " + snapshot.id);
        PrimaryPath path = replica.path;
        path.drain();
        for (var block : new TreeMap<>(snapshot.saved).entrySet()) {
            path.writeAsClient(Optional.of(replica.disk.blockWrite(block.getKey(), block.getValue())));
        }
        path.writeAsClient(Optional.empty());
    }

    private StoredReplica.Entry boundary(Nonce id) throws BlockException {
        replica.disk.requireRunning();
        return stored.find(id).orElseThrow(() -> absent(id));
    }

    private StoredReplica.Entry committed(Nonce id) throws BlockException {
        StoredReplica.Entry entry = boundary(id);
        if (!entry.durable) {
            throw absent(id);
        }
        return entry;
    }

    private static BlockException absent(Nonce id) {
        return new BlockException(Kind.GONE, "this member has no copy of the snapshot " + id);
    }

    @Override
    public List<Held> list() {
        List<Held> held = new ArrayList<>();
        int newerBlocks = 0;
        for (StoredReplica.Entry entry : stored.journal.reversed()) {
            if (entry.durable) {
                long usedBytes = (long) Math.max(0, entry.saved.size() - newerBlocks) * BLOCK_BYTES;
                held.addFirst(new Held(entry.id, entry.size, usedBytes, 0));
                newerBlocks = entry.saved.size();
            }
        }
        return held;
    }

    @Override
    public RevertNeeds revertNeeds(Nonce id, boolean verifies) throws BlockException {
        long blocks = committed(id).saved.keySet().stream()
                .filter(block -> !stored.journal.getLast().saved.containsKey(block))
                .count();
        return new RevertNeeds(blocks * BLOCK_BYTES, 0);
    }

    @Override
    public boolean isReclaiming(Set<String> deleted) {
        return stored.journal.stream().anyMatch(it -> deleted.contains(it.id.toString()));
    }

    @Override
    public List<Extent> changes(Nonce older, Nonce newer, long offset) throws BlockException {
        StoredReplica.Entry one = committed(older);
        StoredReplica.Entry other = committed(newer);
        SortedSet<Long> blocks = new TreeSet<>(one.saved.keySet());
        blocks.addAll(other.saved.keySet());
        blocks.removeIf(block -> Arrays.equals(one.saved.get(block), other.saved.get(block)));
        long common = Math.min(one.size, other.size);
        List<Extent> found = offset >= common
                ? List.of()
                : Image.extents(blocks, offset, common - offset).stream()
                        .filter(it -> it.kind() == Extent.Kind.DATA)
                        .toList();
        long grown = Math.max(offset, common);
        long end = Math.max(one.size, other.size);
        return found.isEmpty() && grown < end ? List.of(Extent.of(grown, end - grown, Extent.Kind.DATA)) : found;
    }

    @Override
    public BlockDevice open(Nonce id) throws BlockException {
        return Gate.readOnly(new View(id, committed(id).size));
    }

    private final class View implements BlockDevice {
        private final Nonce id;
        private final long size;

        View(Nonce id, long size) {
            this.id = id;
            this.size = size;
        }

        @Override
        public long size() {
            return size;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            int length = target.remaining();
            int start = target.position();
            target.put(replica.disk.read(offset, length));
            long end = offset + length;
            committed(id)
                    .saved
                    .subMap(offset / BLOCK_BYTES, Math.ceilDiv(end, BLOCK_BYTES))
                    .forEach((block, content) -> {
                        long from = Math.max(offset, block * BLOCK_BYTES);
                        long to = Math.min(end, (block + 1) * BLOCK_BYTES);
                        target.put(
                                start + (int) (from - offset), content, (int) (from % BLOCK_BYTES), (int) (to - from));
                    });
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            SortedSet<Long> data = replica.disk.dataBlocks(offset, offset + length);
            committed(id).saved.forEach((block, content) -> {
                boolean _ = Arrays.equals(content, Image.ZEROES) ? data.remove(block) : data.add(block);
            });
            return Image.extents(data, offset, length);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            throw new BlockException(Kind.READ_ONLY, "a snapshot is read-only");
        }
    }
}
