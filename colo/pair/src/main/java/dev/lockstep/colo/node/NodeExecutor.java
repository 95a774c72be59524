package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.disk.DiskDamage;
import dev.lockstep.colo.disk.IoWatchdog;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.disk.WatchedDisk;
import dev.lockstep.colo.history.NodeJournal;
import dev.lockstep.colo.integrity.NodeChecksums;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.link.PeerConnection;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.primary.BackfillRate;
import dev.lockstep.colo.primary.PrimaryExecutor;
import dev.lockstep.colo.protocol.ArbiterComparison;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.colo.secondary.SecondaryExecutor;
import dev.lockstep.colo.store.StateFile;
import java.io.Closeable;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Carries out the actions of a node's state machine, and owns its current [DataPath].
final class NodeExecutor implements Actor.Executor, Actor.RecordStore, PeerConnection.Host, AutoCloseable {
    private final NodeOptions options;
    private final ColoMonitor monitor;
    private final PairNodes nodes;
    private final StateFile stateFile;
    private final SecondaryExecutor.Host host;

    private final DiskDamage damage;
    private final NodeChecksums checksums;
    private final ChecksumUpkeep upkeep;
    private final NodeJournal journal;
    private final WatchedDisk watch;
    private final PeerConnection peer;
    private final NodeReporter reporter;
    final UnprovenDisks unproven;
    private final NodeExports exports;
    private final @Nullable Fence fence;
    private final Actor actor;
    private final @Nullable ThrottleGroup rebuildLimit;
    private final BackfillRate backfillRate;
    private final CountDownLatch ready = new CountDownLatch(1);

    /// Replaced between two stores, while the machine waits for a demotion or a resize.
    private volatile DataPath path;

    /// The limit of a resync in bytes per second; 0 for none.
    private volatile long resyncRate;

    /// Whether the path is being replaced. Only the actor's thread sets it, and only the replacement clears it.
    private volatile boolean rebuilding;

    /// The path that a demotion is closing, or null.
    private volatile @Nullable DataPath demoted;

    /// Set by a simulated crash, which does not wait for the requests that a test's decorator holds.
    volatile boolean crashed;

    /// Whether the next compaction clears every mark that it can. Used only between stores.
    private boolean compactAll;

    /// The members and the newer addresses from which [#peer] has its links. Used only by the actor's thread.
    private List<Member> linked = List.of();

    private List<Member> linkedAddresses = List.of();

    /// Reads the stored state and prepares the first step. Nothing listens or runs yet.
    ///
    /// @param resources receives what has to be closed
    /// @throws IOException if the node may not start with what it finds
    NodeExecutor(
            NodeOptions options,
            NodeHost.@Nullable Hosting hosting,
            ColoMonitor monitor,
            PairNodes nodes,
            StateFile stateFile,
            Closer resources)
            throws IOException {
        this.options = options;
        this.monitor = monitor;
        this.nodes = nodes;
        this.stateFile = stateFile;
        resyncRate = options.resyncRate;
        upkeep = new ChecksumUpkeep(options, this, monitor);
        checksums = resources.add(new NodeChecksums(
                options.checksumSettings(),
                nodes,
                stateFile,
                () -> path().outOfSync().markedRanges(),
                upkeep::connect));
        journal = resources.add(new NodeJournal(
                options.state,
                options.snapshotSpace,
                stateFile,
                hosting != null,
                options.imageLayer.over(checksums.disk())));
        rebuildLimit = hosting == null ? null : hosting.rebuilds();
        backfillRate = hosting == null ? new BackfillRate() : hosting.backfill();
        monitor.register(journal.commands(rebuildLimit));
        damage = new DiskDamage(options.disks, nodes, stateFile, this::post);

        watch = new WatchedDisk(options.ioTimeout, options.settings.negotiates(), this::post, damage, this::flushPeer);
        if (hosting != null) {
            watch.shareHost(nodes::startWriteback);
        }
        peer = resources.add(new PeerConnection(options.ioTimeout, this));
        if (options.peer != null) {
            peer.pointAt(options.peer);
        }
        exports = new NodeExports(options, hosting, monitor, nodes, this::actor);
        resources.add(exports::closeTarget);
        host = new SecondaryExecutor.Host(nodes, monitor, exports.target(), exports::targetServer, this::post);
        path = openPath();
        resources.add(this);
        checksums.start(this::markAfterCrash);
        unproven = resources.add(new UnprovenDisks(nodes, stateFile, hosting != null));
        Step first = NodeStart.firstStep(options, stateFile, unproven.contentAtStart(), path, checksums, hosting);
        if (first.node().membership().isEmpty() || stateFile.diskIdentity() == DiskIdentity.CHANGED) {
            journal.distrustImage(stateFile.isDamaged());
        }
        fence = NodeStart.fence(options, this::silentPrimary);
        reporter = resources.add(new NodeReporter(options, hosting, monitor, first.node(), fence));
        actor = new Actor(options.name, first, this, options.arbiter, this);
        journal.start(checksums, upkeep::checkShared);
        journal.reportTo(actor::post);
        if (first.node().content() == DiskContent.CHECKING) {
            unproven.whenChecked(content -> actor.post(new Event.Checked(content)));
        }
        serve(first.node());
    }

    /// Adds the marks of a crashed primary's checksums to its write-intent bitmap.
    ///
    /// The checksums of these ranges are unsettled, so a later comparison would replace a block that differs from
    /// the secondary's, after clients have read it. The bitmap lacks such a range if the drive has dropped a mark,
    /// or if it was swept first.
    private void markAfterCrash(List<Extent> recentWrites) throws BlockException {
        boolean hasCrashedAsPrimary = stateFile
                .record()
                .filter(it -> it.open() && it.role() == Role.PRIMARY)
                .isPresent();
        if (hasCrashedAsPrimary) {
            for (Extent range : recentWrites) {
                path.outOfSync().change(range.offset(), range.length());
            }
        }
    }

    private DataPath openPath() throws IOException {
        return new DataPath(
                options,
                image(),
                stateFile.bitmapLabel(),
                checksums,
                host,
                watch,
                this::resyncRate,
                rebuildLimit,
                backfillRate);
    }

    /// Returns the disk for a new path. A resize replaces the concatenation of several disks, which have no journal.
    BlockDevice image() {
        return journal.device().isPresent() ? journal.disk() : checksums.disk();
    }

    /// Whether an image may be larger than its disk. A snapshot journal cannot follow a disk that shrinks, and the
    /// replicas of a cluster, which have one, are created with the size of their volume.
    boolean allowsSurplus() {
        return journal.device().isEmpty();
    }

    /// Puts the path into service for a state. A primary's guest is held until the machine opens it.
    private void serve(ReplicaState node) throws IOException {
        Gate edge = path.serve(node);
        if (node.role() == Role.PRIMARY && node.state() != State.FAILING_OVER) {
            path.promote(actor, peer);
            path.carryOut(new Action.ShutGuest(), actor, peer);
        }
        exports.serve(edge, path.outOfSync());
    }

    Actor actor() {
        return actor;
    }

    DataPath path() {
        return path;
    }

    long resyncRate() {
        return resyncRate;
    }

    void setResyncRate(long bytesPerSecond) {
        resyncRate = bytesPerSecond;
        PrimaryExecutor primary = path.primary();
        if (primary != null) {
            primary.applyResyncRate();
        }
    }

    NodeJournal journal() {
        return journal;
    }

    NodeChecksums checksums() {
        return checksums;
    }

    BlockExchange blockExchange() {
        return upkeep.exchange();
    }

    @Override
    public void supplyBlocks() {
        blockExchange().answerRelayedRequests();
    }

    DiskDamage damage() {
        return damage;
    }

    PeerConnection peer() {
        return peer;
    }

    NodeExports exports() {
        return exports;
    }

    NodeReporter reporter() {
        return reporter;
    }

    private Optional<Peer> silentPrimary() {
        return peer.peer(actor.node().membership().map(Membership::primary).orElse(Member.PEER));
    }

    /// Waits until the start is complete.
    ///
    /// @throws IOException if the node has ended instead
    void awaitReady() throws IOException, InterruptedException {
        ready.await();
        if (actor.isEnded()) {
            throw new IOException(actor.awaitEnd().orElse("the start was interrupted"));
        }
    }

    @Override
    public @Nullable Fence peerFence() {
        return fence;
    }

    @Override
    public JsonNode callPeer(String member, LinkProtocol.Call call) throws IOException, InterruptedException {
        return peer.execute(member, call);
    }

    @Override
    public void prepareJoin(String member) throws IOException, InterruptedException {
        Optional<ArbiterComparison> comparison = actor.arbiterComparison();
        if (comparison.isPresent()) {
            comparison.get().send(member);
        }
    }

    @Override
    public boolean hasClients() {
        return exports.hasClients();
    }

    @Override
    public boolean takeCutOff() {
        return exports.clients().takeCutOff();
    }

    @Override
    public void installed(ReplicaState node) {
        checksums.installed(node);
        blockExchange().installed(node);
        watch.setHasSuccessor(node.hasSuccessor());
        nodes.isRedundant = node.state() == State.RUNNING;
        watch.setMayBeFull(node.membership().isPresent());
        if (!rebuilding) {
            path.installed(node);
        }
        if (!node.memberList().equals(linked) || !exports.addresses().equals(linkedAddresses)) {
            linkedAddresses = exports.addresses();
            linked = node.memberList();
            peer.pointAt(linked.stream()
                    .map(member -> member.findIn(linkedAddresses))
                    .filter(member -> !node.name().equals(Optional.of(member.name())))
                    .collect(Collectors.toMap(
                            Member::name,
                            member -> Peer.of(
                                    member, options.name, exports.identity().id(), options.tls))));
        }
        peer.beat(node.sessions(), node::heartbeatNanos);
        peer.watchPrimary(
                node.role() == Role.SECONDARY && !node.hasMembers()
                        ? node.session().orElse(null)
                        : null);
    }

    @Override
    public void carryOut(Action action) {
        switch (action) {
            case Action.Send(long call, String member, Message.Request request) -> peer.send(call, member, request);
            case Action.Demote(long ticket) -> demote(ticket);
            case Action.TakeSnapshot it -> journal.take(it, path::flushWithChecksums);
            case Action.DeleteBoundary it -> journal.delete(it);
            case Action.CopySnapshots it -> journal.copy(it, peer);
            case Action.Revert it -> journal.revert(it, exports::awaitUnused, this::otherMembers);
            case Action.Grow grow -> grow(grow);
            case Action.TestDisk(long ticket)
            when damage.pending().isPresent() -> {
                String reason = damage.pending().orElseThrow();
                actor.beginBetweenStores(ticket, () -> {
                    if (path.primary() == null) {
                        journal.distrustImage(true);
                    }
                    path.restoreDisk(damage, reason);
                });
            }
            case Action.DisconnectClients(String reason) -> exports.disconnectClients(reason);
            case Action.Changed changed -> reporter.stateChanged(actor.node(), changed);
            case Action.RoleChanged changed -> reporter.roleChanged(actor.node(), changed);
            case Action.Ready _ -> ready.countDown();
            case Action.Exit _ -> {
                monitor.daemon().quit();
                ready.countDown();
            }
            default -> path.carryOut(action, actor, peer);
        }
    }

    @Override
    public void applied(ReplicaState node) {
        DataPath closing = demoted;
        if (closing != null && node.diskState() == DiskState.FAILED) {
            closing.abandonDisk();
        }
        exports.update(node);
        reporter.update(node, actor.arbiterFault());
    }

    @Override
    public void tick() {
        if (options.imageLayer.isWaiting()) {
            watch.restartTimeouts();
        }
        // Without a successor, giving up on a slow read helps no client.
        if (checksums
                .device()
                .filter(it -> it.pollRepairActivity(!actor.node().hasSuccessor()))
                .isPresent()) {
            watch.extendTimeouts();
        }
        watch.checkTimeouts();
        damage.update(actor.node());
        if (actor.node().content() != DiskContent.CHECKING) {
            unproven.cancel();
        }
        journal.tick(this::otherMembers);
        upkeep.tick(actor.node());
    }

    private List<Peer> otherMembers() {
        return actor.node().membership().stream()
                .flatMap(it -> it.members().stream())
                .flatMap(it -> peer.peer(it.name()).stream())
                .toList();
    }

    private void flushPeer() {
        PrimaryExecutor primary = path.primary();
        if (primary != null) {
            primary.pair().flushPeer();
        }
    }

    private void demote(long ticket) {
        ReplicaState node = actor.node();
        boolean failed = node.diskState() == DiskState.FAILED;
        retirePath("this node is no longer the primary");
        demoted = path;
        actor.beginBetweenStores(ticket, () -> {
            if (failed) {
                path.markLastFailure();
            }
            path.close();
            demoted = null;
            replacePath(node);
        });
    }

    private void grow(Action.Grow grow) {
        ReplicaState node = actor.node();
        if (!node.forwardsClients()) {
            exports.disconnectClients("the disk is being resized");
        }
        retirePath("the disk is being resized");
        actor.beginBetweenStores(grow.ticket(), () -> {
            path.close();
            try {
                SecondaryExecutor.discardBuffers(options.buffers.place());
                if (grow.bytes() > nodes.part(grow.disk()).edge().size()) {
                    damage.beforeGrowing();
                }
                if (stateFile.isDamaged()) {
                    journal.distrustImage(true);
                }
                try (Closeable _ = stateFile::recordSizes) {
                    checksums.resize(grow.disk(), grow.bytes());
                }
            } finally {
                replacePath(node);
            }
        });
    }

    private void retirePath(String reason) {
        rebuilding = true;
        exports.retire();
        path.fail(reason);
    }

    /// Builds a new path. A node that cannot do so enters the state `failed`.
    private void replacePath(ReplicaState node) throws IOException {
        try {
            path = openPath();
            serve(node);
        } catch (IOException e) {
            post(new Event.Failed(0, Event.FailureSource.STATE_FILE, String.valueOf(e.getMessage())));
            throw e;
        }
        rebuilding = false;
    }

    @Override
    public void store(Action.Store store) throws IOException {
        try (var _ = watch.watchFile("write-intent bitmap " + StateFile.bitmap(options.state))) {
            boolean isClosed = !store.record().open();
            stateFile.setBitmapLabel(path.outOfSync().beforeStore(stateFile.bitmapLabel(), isClosed));
        }
        try (var _ = watchStateFile()) {
            journal.beforeStore(store);
            storeRecord(store);
        }
    }

    private IoWatchdog.Operation watchStateFile() {
        return watch.watchFile("state file " + options.state);
    }

    private void storeRecord(Action.Store store) throws IOException {
        checksums.beforeStore(store.enrolment());
        compactAll =
                path.outOfSync().rebase(store.lastSynced()) || !store.record().open();
        if (store.record().role() == Role.SECONDARY && store.lastSynced().isEmpty()) {
            path.outOfSync().clear();
        }
        // The record keeps the reason, and the state machine may have decided on it before it received the damage.
        Optional<String> damaged = damage.pending();
        if (damaged.isPresent()) {
            stateFile.markDamaged(damaged.get());
        }
        stateFile.store(
                store.record(),
                damaged.isPresent() ? DiskIdentity.CHANGED : store.disk(),
                store.owner(),
                store.enrolment(),
                store.stamp(),
                store.leaseNanos());
    }

    @Override
    public void compact() throws IOException {
        try (var _ = watchStateFile()) {
            path.outOfSync().compact(compactAll);
        }
    }

    @Override
    public void post(Event event) {
        actor.post(event);
    }

    @Override
    public LinkProtocol.Common common(String name) {
        return nodes.common(options.keyTag.appendTo(name));
    }

    @Override
    public void merge(Message.Known known) throws IOException {
        // A primary that has stopped cleanly flushed every write on both disks. A member sends its marks when it joins.
        if (!actor.node().hasMembers()
                && known.record()
                        .filter(it -> it.standing() == Standing.PAIRED && !it.open())
                        .isEmpty()) {
            path.outOfSync().addDiverged(known);
        }
    }

    @Override
    public Set<String> unprovenDisks() {
        return unproven.names();
    }

    @Override
    public boolean hasAllDataOf(String disk, LinkProtocol.PieceReader reader) throws IOException, InterruptedException {
        return unproven.hasAllDataOf(disk, reader);
    }

    @Override
    public void markOutOfSync(String disk, long offset) throws IOException {
        PairNodes.Part part = nodes.part(disk);
        long from = actor.node().hasMembers() ? offset : 0;
        path.outOfSync().change(part.offset() + from, part.edge().size() - from);
    }

    /// Disconnects the clients, and closes the path. The actor has stopped, or the start has failed without one.
    ///
    /// It returns only when nothing that the node has started can open or write a file, however long a disk hangs.
    /// The locks on the image and the state file keep a successor away until then.
    @Override
    public void close() throws IOException {
        exports.closeClients(() -> path.fail("this node has stopped"));
        Optional<Actor> stopped = Optional.ofNullable(actor);
        // A demotion or a resize may still replace the path.
        stopped.ifPresent(Actor::awaitStores);
        try (Closer rest = new Closer()) {
            rest.add(crashed ? () -> {} : watch::awaitOverdueRequests);
            stopped.filter(_ -> !crashed).ifPresent(it -> rest.add(it::awaitActions));
            rest.add(path::stop);
            rest.add(monitor.daemon());
        }
    }
}
