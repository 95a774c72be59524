package dev.lockstep.colo.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.journal.LostClusters;
import dev.lockstep.block.journal.RevertCost;
import dev.lockstep.block.journal.Snapshot;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.colo.actor.BackgroundWork;
import dev.lockstep.colo.integrity.NodeChecksums;
import dev.lockstep.colo.link.MemberAddresses;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Boundary;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The undo journal of a node's disk, and the state machine's actions on it. Thread-safe.
///
/// It lies below every `DataPath` and lives as long as the node, so it sees every write in either role. A boundary has
/// its ID as its name in the journal; an anchor's name has a prefix.
public final class NodeJournal implements AutoCloseable {
    private static final String ANCHOR = "anchor-";

    private final BlockDevice image;
    private volatile Consumer<Event> post = _ -> {};

    /// Null on a node that is not hosted and has never had snapshots.
    private final @Nullable SnapshotDevice device;

    /// Keeps the reports of the history in the order of its changes. It is never held across I/O.
    private final ReentrantLock reporting = new ReentrantLock();

    /// The boundary that was prepared last, until it is cut. Used only by the actor's thread.
    private @Nullable String prepared;

    /// The thread of the last copy.
    private volatile @Nullable Thread copier;

    private volatile boolean closed;

    private final BackgroundWork actions = new BackgroundWork(Thread.ofVirtual().name("colo-journal")::start);

    public final JournalUpkeep upkeep = new JournalUpkeep();

    /// Whether the start has distrusted an image that has since been neither accepted nor overwritten.
    private volatile boolean awaitsVerdict;

    /// Opens the journal in the directory `STATE.snapshots`.
    public NodeJournal(Path state, SpaceGuard space, StateFile stateFile, boolean hosted, BlockDevice image)
            throws BlockException {
        this.image = image;

        Path directory = state.resolveSibling(state.getFileName() + ".snapshots");
        device = hosted || Files.exists(directory)
                ? SnapshotDevice.open(directory, stateFile.snapshotList(), image, space, this::report)
                : null;
        if (device != null) {
            stateFile.maintainSnapshotList(device::listNumber);
        }
    }

    /// Returns the image as the data path uses it.
    public BlockDevice disk() {
        return device == null ? image : device;
    }

    /// Returns the journal; empty if the node has none.
    public Optional<SnapshotDevice> device() {
        return Optional.ofNullable(device);
    }

    private SnapshotDevice require() throws BlockException {
        return device().orElseThrow(
                        () -> new BlockException(Kind.UNSUPPORTED, "only the replicas of a cluster have snapshots"));
    }

    private List<Snapshot> list() {
        return device == null ? List.of() : device.list();
    }

    /// Begins to report to a state machine, which receives the present boundaries first.
    public void reportTo(Consumer<Event> machine) {
        post = machine;
        report();
    }

    private void report() {
        if (device == null) {
            return;
        }
        reporting.lock();
        try {
            post.accept(new Event.HistoryChanged(
                    list().stream().map(NodeJournal::boundary).toList()));
        } finally {
            reporting.unlock();
        }
    }

    private static Boundary boundary(Snapshot snapshot) {
        if (snapshot.id().startsWith(ANCHOR)) {
            return new Boundary(Nonce.parse(snapshot.id().substring(ANCHOR.length())), Boundary.Kind.HIDDEN);
        }
        return new Boundary(
                Nonce.parse(snapshot.id()),
                !snapshot.durable()
                        ? Boundary.Kind.HIDDEN
                        : snapshot.damaged() ? Boundary.Kind.DAMAGED : Boundary.Kind.SNAPSHOT);
    }

    public List<Snapshot> held() {
        return list().stream()
                .filter(it -> boundary(it).kind() == Boundary.Kind.SNAPSHOT)
                .toList();
    }

    public boolean isReclaiming(Set<String> deleted) {
        // The list is read first, so that a concurrent deletion shows in at least one of the two.
        return list().stream().anyMatch(it -> deleted.contains(it.id())) || (device != null && device.isReclaiming());
    }

    /// Returns the name of a snapshot. A boundary that is not durable may have been cut too late, and is never read.
    private String committed(Nonce id) throws BlockException {
        String name = id.toString();
        if (list().stream().noneMatch(it -> it.id().equals(name) && it.durable())) {
            throw new BlockException(Kind.GONE, "this member has no copy of the snapshot " + id);
        }
        return name;
    }

    public BlockDevice open(Nonce id) throws BlockException {
        return require().view(committed(id));
    }

    /// Returns the ranges from an offset on that may differ between two snapshots.
    ///
    /// @param newer null for the disk as it is
    public List<Extent> changes(Nonce older, @Nullable Nonce newer, long offset) throws BlockException {
        return require().changes(committed(older), newer == null ? null : committed(newer), offset);
    }

    /// Stops counting the snapshots as copies, because the image may not hold the blocks that they share with it.
    ///
    /// @param isDamaged whether the image is known to have lost data
    public void distrustImage(boolean isDamaged) throws BlockException {
        awaitsVerdict = !isDamaged;
        if (!list().isEmpty()) {
            require().distrustImage();
            report();
        }
    }

    /// Receives a record before it is stored. An image that the operator has accepted for the volume is also accepted
    /// for its
    /// snapshots.
    public void beforeStore(Action.Store store) throws BlockException {
        if (awaitsVerdict && store.disk() == DiskIdentity.SAME) {
            awaitsVerdict = false;
            if (store.record().role() == Role.PRIMARY && !doubted().isEmpty()) {
                trustImage(doubted().getFirst());
            }
        }
    }

    public List<Nonce> doubted() {
        return device().stream()
                .flatMap(it -> it.doubted().stream())
                .filter(it -> !it.startsWith(ANCHOR))
                .map(Nonce::parse)
                .toList();
    }

    public void trustImage(Nonce id) throws BlockException {
        require().trustImage(committed(id));
        report();
    }

    /// Returns the ranges that a snapshot lacks, in ascending order.
    public List<Extent> lost(Nonce id) throws BlockException {
        return LostClusters.find(require()).getOrDefault(committed(id), List.of());
    }

    public long revertBytes(Nonce id, boolean verifies) throws BlockException {
        return RevertCost.of(require(), committed(id), verifies);
    }

    /// Returns the commands for the other members, whose transfers share a limit with the host's rebuilds.
    public List<Command<?>> commands(@Nullable ThrottleGroup limit) {
        return device == null
                ? List.of()
                : HistoryCommands.of(device, bytes -> {
                    if (limit != null) {
                        limit.join().await(false, bytes);
                    }
                });
    }

    /// Lets the checksums keep damage out of the snapshots, after replaying the redo log. Call it before the first
    /// request.
    public void start(NodeChecksums checksums, SnapshotDevice.SharedCheck check) throws BlockException {
        if (device != null) {
            device.replayLog();
        }
        device().ifPresent(journal -> {
            journal.setSharedCheck(check);
            checksums.device().ifPresent(it -> upkeep.suspects.beginSearch(journal, it));
        });
    }

    public void tick(Supplier<List<Peer>> members) {
        device().ifPresent(it -> upkeep.tick(it, members));
    }

    /// Runs a phase of a snapshot. Only the actor's thread calls this.
    ///
    /// @param flush flushes the disk, and reports a failure to the state machine
    public void take(Action.TakeSnapshot action, Task.Action flush) {
        String name = (action.anchor() ? ANCHOR : "") + action.id();
        String unused = prepared;
        switch (action.phase()) {
            case PREPARE -> {
                prepared = name;
                start(action.ticket(), () -> {
                    if (unused != null && !unused.equals(name)) {
                        require().delete(unused);
                    }
                    require().prepare(name);
                });
            }
            case CUT ->
                run(action.ticket(), () -> {
                    if (!name.equals(unused) || !require().cut(name)) {
                        throw new IOException("the snapshot is not prepared");
                    }
                    prepared = null;
                });
            case FLUSH -> start(action.ticket(), flush);
            case COMMIT -> start(action.ticket(), () -> require().makeDurable(name));
            case HOLD, ABORT -> throw new IllegalArgumentException("not a phase of the journal: " + action);
        }
    }

    public void delete(Action.DeleteBoundary action) {
        start(action.ticket(), () -> {
            require().delete(ANCHOR + action.id());
            require().delete(action.id().toString());
        });
    }

    public void copy(Action.CopySnapshots action, MemberAddresses members) {
        start(action.ticket(), () -> {
            copier = Thread.currentThread();
            if (closed) {
                throw new InterruptedException();
            }
            fetch(members.require(action.holder()), action);
        });
    }

    private void fetch(Peer holder, Action.CopySnapshots action) throws IOException, InterruptedException {
        Set<String> wanted = action.ids().stream().map(Nonce::toString).collect(Collectors.toCollection(TreeSet::new));
        HistoryTransfer.fetch(require(), holder, ANCHOR + action.anchor(), wanted::contains);
        wanted.removeIf(id -> list().stream().anyMatch(it -> it.id().equals(id) && it.isIntact()));
        if (!wanted.isEmpty()) {
            throw new IOException("%s has no undamaged copy of the snapshot %s"
                    .formatted(action.holder(), wanted.iterator().next()));
        }
    }

    /// Starts to write a snapshot back to the volume, on a thread of its own.
    ///
    /// @param volume supplies the primary's edge when its clients have left it
    public void revert(Action.Revert action, SnapshotWriteBack.Target volume, Supplier<List<Peer>> members) {
        start(action.ticket(), () -> {
            // The revert writes zeroes in place of the clusters that are still lost.
            upkeep.repair(require(), members.get());
            SnapshotWriteBack.run(this, action.id(), volume);
        });
    }

    private void start(long ticket, Task.Action work) {
        actions.execute(() -> run(ticket, work));
    }

    private void run(long ticket, Task.Action work) {
        Event outcome = new Event.Done(ticket);
        try {
            work.run();
        } catch (IOException | InterruptedException | RuntimeException | Error e) {
            outcome = new Event.Failed(
                    ticket, Event.FailureSource.LOCAL, Objects.requireNonNullElse(e.getMessage(), e.toString()));
        }
        report();
        post.accept(outcome);
    }

    /// Ends a copy, waits for the other actions, and closes the journal's files. The data path is closed.
    @Override
    public void close() throws BlockException {
        closed = true;
        Optional.ofNullable(copier).ifPresent(Thread::interrupt);
        actions.await();
        if (device != null) {
            device.close();
        }
    }
}
