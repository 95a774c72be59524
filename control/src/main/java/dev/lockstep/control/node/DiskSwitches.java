package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.SwitchRecorder;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.image.QuorumNotes;
import dev.lockstep.image.ReplicatedDisk;
import dev.lockstep.image.switches.DiskRecords;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.ReplicaState;
import dev.lockstep.image.switches.SwitchRecord;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.image.switches.SwitchStore;
import dev.lockstep.qmp.Json;
import java.io.Closeable;
import java.io.File;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.node.ArrayNode;

/// Records each switch of a server's disks: those that its start command names, and every other node from its first
/// export or device.
public final class DiskSwitches implements SwitchRecorder {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.daemon");

    private final Graph graph;
    private final NodeCommands nodes;

    /// By the name of the disk's first node. Only a change that has reserved a disk's top node replaces its entry.
    private final Map<String, Disk> disks = new ConcurrentHashMap<>();

    /// The nodes of the start command that `blockdev-del` cannot close.
    private final Set<String> unowned = ConcurrentHashMap.newKeySet();

    /// The names of the disks whose start has followed a record.
    private final Set<String> followed = ConcurrentHashMap.newKeySet();

    /// By the name of a disk's top node, the lock that keeps `disk forget` from the disk's records.
    private final Map<String, Closeable> locks = new ConcurrentHashMap<>();

    private volatile SwitchStore store = SwitchStore.HOST;

    /// The server's name in its records; empty until it has written one.
    private volatile String server = "";

    /// The start of the disks that monitor commands add; null if those are not recorded.
    private volatile @Nullable Start added;

    /// @param named the image that the start command names, or with which the disk was added
    /// @param top the node of the current image
    private record Disk(ImagePlace named, Start start, String top, Current now) {
        Disk {
            if (named.name().equals(now.place().name())) {
                named = new ImagePlace(named.given(), named.name(), now.place().identity());
            }
        }

        Disk at(String node, Current current) {
            return new Disk(named, start, node, current);
        }

        SwitchRecord startRecord() {
            return new SwitchRecord(named, start, false, now, 0);
        }

        boolean isAdded() {
            return start.layers().isEmpty();
        }

        boolean isAtStart() {
            return named.name().equals(now.place().name());
        }
    }

    DiskSwitches(Graph graph, NodeCommands nodes) {
        this.graph = graph;
        this.nodes = nodes;
    }

    /// Begins to record the switches of a disk that has been opened.
    public void track(Node node, StartNodes.Origin origin) throws IOException {
        store = origin.store();
        Node top = image(node);
        Current recorded = origin.followed();
        ImagePlace named = origin.image().place();
        // The old image lacks the writes of earlier runs, even if this one only reads.
        Current now = describe(top, recorded, isReadOnly(top) && (recorded == null || recorded.readOnly()));
        if (recorded != null) {
            origin.image().requireOwnBackingImages(now);
        }
        now = recorded != null ? now : new Current(now.serial(), named, now.options(), now.layers(), now.readOnly());
        Disk disk = new Disk(named, origin.start(), top.name(), now);
        if (!disk.named().name().isEmpty() && disks.putIfAbsent(top.name(), disk) == null && recorded != null) {
            followed.add(top.name());
        }
        Gate edge = top.children().get("file");
        Node file = edge == null ? null : graph.target(edge);
        if (file != null && origin.below() != null) {
            track(file, origin.below());
        }
    }

    /// Begins to record the disks that monitor commands add.
    ///
    /// @param server the address of the server's monitor
    public void trackAdded(SwitchStore store, String server) {
        this.store = store;
        added = new Start(server, List.of());
    }

    /// Updates the records once the start has succeeded, and before the monitor runs a command.
    public void started() {
        disks.forEach((name, disk) -> {
            if (followed.contains(name)) {
                // A crash may have left one copy of the record, or a trail through images that are deleted later.
                attempt(() -> storeStart(disk));
                markServed(disk);
            } else if (followed.stream()
                    .map(disks::get)
                    .noneMatch(it -> it != null && it.now().uses(disk.named()))) {
                attempt(() -> new DiskRecords(store)
                        .retire(disk.named(), disk.now().options(), disk.start().server()));
            }
        });
    }

    private void markServed(Disk disk) {
        server = disk.start().server();
        attempt(() -> unlock(locks.put(disk.top(), store.markServed(disk.now().place()))));
    }

    private static void unlock(@Nullable Closeable lock) {
        if (lock != null) {
            attempt(lock::close);
        }
    }

    @Override
    public void closed(Node node) {
        unlock(locks.remove(node.name()));
        disks.values().removeIf(disk -> disk.isAdded() && disk.top().equals(node.name()));
        if (!server.isEmpty() && node.driver().equals("file")) {
            // A format may write to its file until it is closed.
            attempt(() -> FileCalls.callWithin(SwitchStore.TIMEOUT, () -> {
                store.noteClosed(new File(node.filename()).getAbsolutePath(), server);
                return true;
            }));
        }
    }

    /// Lets the nodes that are open now close when a switch leaves them unused.
    public void closeWhenLeft() {
        graph.nodes().forEach(node -> unowned.add(node.name()));
    }

    /// Whether the switches of this disk are recorded.
    public boolean isRecorded(Node top) {
        String name = image(top).name();
        return disks.values().stream().anyMatch(disk -> disk.top().equals(name));
    }

    /// Whether the start command finds this disk again after a switch.
    public boolean isInStartCommand(Node top) {
        return disks.values().stream()
                .anyMatch(
                        disk -> !disk.isAdded() && disk.top().equals(image(top).name()));
    }

    /// Whether an image has been the top image of a disk earlier.
    public boolean isFormer(Node image, Node top) throws IOException {
        return new NamedImage(store, locate(image), Start.NONE, true).leadsTo(locate(top));
    }

    @Override
    public void record(Set<Node> changed, Map<Node, Node> replaced) throws BlockException {
        IoAction<BlockException> commit = () -> recordImages(changed, replaced);
        for (Node node : graph.nodes()) {
            if (changed.contains(node) && node.bare() instanceof ReplicatedDisk disk) {
                IoAction<BlockException> rest = commit;
                commit = () -> disk.switchImage(Path.of(image(node).filename()), rest);
            }
        }
        commit.run();
    }

    private void recordImages(Set<Node> changed, Map<Node, Node> replaced) throws BlockException {
        if (replaced.isEmpty() && changed.stream().allMatch(graph::contains)) {
            return;
        }
        Map<String, Disk> switched = new HashMap<>();
        List<Disk> written = new ArrayList<>();
        List<Disk> quorums = new ArrayList<>();
        // A note is stored before its record and deleted after it, so no crash lets a quorum serve old data.
        List<QuorumNotes> left = new ArrayList<>();
        List<QuorumNotes> reached = new ArrayList<>();
        try {
            for (Map.Entry<String, Disk> each : disks.entrySet()) {
                Disk old = each.getValue();
                Node before = graph.node(old.top());
                if (before == null || !concerns(before, changed, replaced)) {
                    continue;
                }
                Node top = before;
                for (Map.Entry<Node, Node> step : replaced.entrySet()) {
                    top = image(step.getKey()).equals(top) ? image(step.getValue()) : top;
                }
                if (old.isAtStart()
                        && top.equals(before)
                        && !ImagePlace.window(old.now().options()).isEmpty()) {
                    // The image below a window records its own switches.
                    continue;
                }
                for (Node image : ImageChain.of(graph, top).images()) {
                    // A commit's base, and the image below a new overlay, are still writable.
                    if (!isReadOnly(image)) {
                        ImageFiles.requireNames(graph, image);
                    }
                }
                Current now = describe(top, old.now(), old.now().readOnly() && isReadOnly(before));
                Disk disk = old.at(top.name(), now);
                switched.put(each.getKey(), disk);
                if (!now.options().equals(old.now().options())
                        || !now.layers().equals(old.now().layers())) {
                    written.add(old);
                    for (QuorumNotes notes :
                            now.readOnly() ? List.<QuorumNotes>of() : leftQuorums(old, top, replaced)) {
                        left.add(notes);
                        notes.write(now.place().given());
                    }
                    reached.add(QuorumNotes.of(graph, top));
                    commit(old, disk);
                    if (locate(before).startsWith(ImagePlace.QUORUM) && !before.equals(top)) {
                        // Its children may have changed, and the start command with them.
                        quorums.add(new Disk(ImagePlace.of(locate(before)), old.start(), top.name(), now));
                    }
                }
            }
        } catch (IOException e) {
            written.forEach(old -> attempt(() -> settle(old, true)));
            left.forEach(notes -> attempt(notes::delete));
            if (e instanceof BlockException refusal) {
                throw refusal;
            }
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot record the switch, so the disk stays on its image: %s. Make %s"
                                    + " writable or free space there, and try again")
                            .formatted(e.getMessage(), store.directory()),
                    e);
        }
        quorums.forEach(disk -> attempt(() -> storeStart(disk)));
        switched.forEach((name, disk) -> {
            Disk old = disks.put(name, disk);
            if (old != null && written.contains(old)) {
                attempt(() -> settle(disk, !old.isAtStart()));
                markServed(disk);
            }
        });
        reached.forEach(notes -> attempt(notes::delete));
        graph.nodes().stream()
                .filter(node -> unowned.contains(node.name()) && !replaced.isEmpty())
                .forEach(graph::leaveToUsers);
    }

    /// Returns the quorums that a change takes out of a disk's top image.
    private List<QuorumNotes> leftQuorums(Disk old, Node top, Map<Node, Node> replaced) {
        Map<Node, Node> steps = new HashMap<>(replaced);
        // A reopen with another `file` replaces no node.
        graph.nodes().stream()
                .filter(it -> it.driver().equals("quorum")
                        && locate(it).equals(old.now().place().given()))
                .forEach(it -> steps.put(it, top));
        return steps.entrySet().stream()
                .filter(step -> graph.isAbove(top, image(step.getValue())))
                .map(step -> QuorumNotes.of(graph, step.getKey()).without(QuorumNotes.of(graph, step.getValue())))
                .toList();
    }

    /// Whether a change may have affected a disk's images. It does no I/O, as most transactions affect none.
    private boolean concerns(Node top, Set<Node> changed, Map<Node, Node> replaced) {
        return replaced.entrySet().stream()
                        .anyMatch(step -> !image(step.getKey()).equals(image(step.getValue()))
                                && (changed.contains(top)
                                        || image(step.getKey()).equals(top)))
                || (changed.contains(top) && changed.stream().anyMatch(node -> !graph.contains(node)));
    }

    /// Writes the one record that makes a switch take effect.
    private void commit(Disk old, Disk disk) throws IOException {
        ImagePlace left = old.now().place();
        if (old.isAtStart() && !disk.isAtStart()) {
            store.write(disk.startRecord());
        } else if (left.name().isEmpty()
                || old.isAtStart()
                || left.name().equals(disk.now().place().name())
                || FileCalls.callWithin(SwitchStore.TIMEOUT, () -> NamedImage.leadsToOtherDisk(store, left))
                        .orElse(false)) {
            storeStart(disk);
        } else {
            store.write(new SwitchRecord(left, new Start(disk.start().server(), List.of()), false, disk.now(), 0));
        }
    }

    /// Makes the named image lead directly to the current one, and the current one nowhere.
    private void settle(Disk disk, boolean updatesStart) throws IOException {
        if (updatesStart) {
            attempt(() -> storeStart(disk));
        }
        if (!disk.isAtStart()) {
            store.overwrite(disk.now().place().given());
        }
    }

    private void storeStart(Disk disk) throws IOException {
        if (disk.isAtStart() && disk.now().beginsWith(disk.start().layers())) {
            store.delete(disk.named());
        } else if (disk.isAtStart()) {
            store.write(disk.startRecord());
        } else {
            store.update(disk.startRecord());
        }
    }

    /// Called before a mirror starts. If its target has the name in the start command, a restart must still not take
    /// that file for the disk.
    public void expectMirror(Node source, Node target) {
        disks.forEach((name, old) -> {
            if (old.top().equals(image(source).name()) && !old.isAtStart()) {
                ImagePlace place = ImagePlace.of(locate(target));
                Disk disk = new Disk(place, old.start(), old.top(), old.now());
                if (place.name().equals(old.named().name()) && disks.replace(name, old, disk)) {
                    attempt(() -> store.write(disk.startRecord()));
                }
            }
        });
    }

    /// Fails if a disk has left a node's image. Changes nothing.
    void requireCurrent(Node node) throws BlockException {
        try {
            Current _ = new NamedImage(store, locate(image(node)), Start.NONE, false).resolve();
            QuorumNotes.of(graph, node).check(true);
        } catch (IOException e) {
            throw new BlockException(BlockException.Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    /// Fails if an image is one copy of a pair. The daemon inside a pair's node adds no disks, and may write it.
    public void requireOutsidePair(Options image) throws BlockException {
        if (added != null) {
            ReplicaState.requireOutsidePair(image);
        }
    }

    /// Called before a node gets an export or a device. Fails if its image is outdated.
    public void expectClient(Node node, boolean writes) throws IOException {
        Start start = added;
        if (writes && !isRecorded(node)) {
            returnTo(node);
        }
        QuorumNotes.of(graph, node).check(writes);
        if (start != null && !isRecorded(node)) {
            add(image(node), start, writes);
        }
    }

    private void add(Node top, Start start, boolean writes) throws IOException {
        String location = locate(top);
        ImagePlace place = ImagePlace.of(location);
        if (location.isEmpty() || disks.values().stream().anyMatch(it -> isOpenPartOf(it, place))) {
            return;
        }
        NamedImage image = new NamedImage(store, location, Start.NONE, !writes);
        Current _ = image.resolve();
        if (image.isProtected()) {
            return;
        }
        Current now = describe(top, null, isReadOnly(top));
        Disk disk = new Disk(now.place(), start, top.name(), now);
        // An earlier disk may have begun with a node of the same name.
        String key = top.name();
        for (int number = 2; disks.putIfAbsent(key, disk) != null; number++) {
            key = top.name() + "#" + number;
        }
        if (writes) {
            attempt(() -> new DiskRecords(store).retire(place, now.options(), start.server()));
        }
    }

    /// Whether an open disk reads from an image. The graph then decides who may use that image.
    private boolean isOpenPartOf(Disk disk, ImagePlace image) {
        return disk.now().uses(image) && graph.node(disk.top()) != null;
    }

    /// If a node has the named image of a disk that is no longer served, the disk returns to it.
    private void returnTo(Node node) throws IOException {
        if (disks.isEmpty()) {
            return;
        }
        ImagePlace place = ImagePlace.of(locate(node));
        for (Map.Entry<String, Disk> each : disks.entrySet()) {
            Disk old = each.getValue();
            if ((isSame(place, old.named()) || isSame(place, old.now().place())) && !isServed(old, node)) {
                Disk disk = old.at(image(node).name(), describe(image(node), old.now(), false));
                storeStart(disk);
                QuorumNotes.of(graph, node).delete();
                each.setValue(disk);
            }
        }
    }

    /// Whether a disk has a user, or reads from `node`.
    private boolean isServed(Disk disk, Node node) {
        Node top = graph.node(disk.top());
        return top != null && (graph.isReached(top) || graph.isAbove(top, node));
    }

    /// Runs a change of a quorum's children, which gives the quorum a new name, and updates the records.
    public void replaceChild(Node quorum, IoAction<IOException> replacement) throws IOException {
        String before = locate(quorum);
        NamedImage image = new NamedImage(store, before, Start.NONE, false);
        String overlay = image.overlay();
        if (overlay != null) {
            throw new IOException(
                    ("cannot change the children of %s: it is a backing image of %s, which records its children."
                                    + " Run `lockstep disk merge` first, which overwrites the snapshot's earlier data")
                            .formatted(before, overlay));
        }
        Current _ = image.resolve();
        replacement.run();
        String after = locate(quorum);
        if (new NamedImage(store, after, Start.NONE, false).leadsTo(before)) {
            store.delete(ImagePlace.of(after));
        } else if (!store.isStored(ImagePlace.of(after))) {
            // The new child may have the name, and so the mark, of a child that another disk has left.
            store.overwrite(after);
        }
        for (Map.Entry<String, Disk> each : Map.copyOf(disks).entrySet()) {
            Disk old = each.getValue();
            Node top = graph.node(old.top());
            if (top != null && !old.isAtStart() && locate(top).equals(after)) {
                Disk disk = old.at(old.top(), describe(top, old.now(), false));
                if (disks.replace(each.getKey(), old, disk)) {
                    storeStart(disk);
                }
            }
        }
    }

    /// Called for a new node, which may have the name of a disk's closed node.
    void opened(Node node) {
        Disk disk = disks.values().stream()
                .filter(it -> it.top().equals(node.name()))
                .findAny()
                .orElse(null);
        if (disk != null && !isSame(ImagePlace.of(locate(node)), disk.now().place())) {
            disks.replaceAll((_, it) -> it.equals(disk) ? it.at("", it.now()) : it);
        }
    }

    private static boolean isSame(ImagePlace place, ImagePlace image) {
        return place.name().equals(image.name()) && place.identity().equals(image.identity());
    }

    private Current describe(Node top, @Nullable Current before, boolean readOnly) throws IOException {
        IoCall<Current, IOException> call = () -> {
            NodeNames names = nodes.nodeNames();
            Options options = names.describeAsImage(top);
            String given = ImagePlace.locate(options);
            boolean isFile = given.startsWith("/");
            options = ImagePlace.storable(
                    options, path -> path.toString().equals(given) ? ImagePlace.inRealDirectory(path) : path);
            Stream<Options> chain = ImageChain.of(graph, top).images().stream().map(names::asChild);
            List<String> layers = ImagePlace.layers(
                    Stream.concat(chain, Stream.of(Options.EMPTY)).toList());
            ImagePlace place = ImagePlace.of(ImagePlace.locate(options));
            if (before != null && isFile && !place.equals(before.place())) {
                DirectorySync.withMetadata(Path.of(place.name()));
                DirectorySync.parentOf(Path.of(place.name()));
            }
            long serial = Math.max(store.nextSerial(given), before == null ? 0 : before.serial() + 1);
            return new Current(serial, place, options, layers, readOnly);
        };
        return FileCalls.callWithin(Drain.TIMEOUT, call)
                .orElseThrow(() -> new IOException("the drive of %s does not respond".formatted(top.filename())));
    }

    private String locate(Node node) {
        return ImagePlace.locate(nodes.nodeNames().asChild(node));
    }

    private Node image(Node node) {
        return ImageChain.of(graph, node).imageAt(node);
    }

    private static boolean isReadOnly(Node node) {
        return node.device().capabilities().readOnly();
    }

    private static void attempt(IoAction<IOException> step) {
        try {
            step.run();
        } catch (IOException e) {
            LOG.warn("cannot update the record of a disk's current image: {}", FileErrors.describe(e));
        }
    }

    Command<?> query() {
        return Command.query(
                "query-disk-switches",
                "Lists the disks whose switches are recorded: `start-node` is the node with which the disk began,"
                        + " and `node-name` holds the disk now. `start-image` is the image of that node, if the disk"
                        + " has left it and no other image has taken its name. Only in Lockstep.",
                _ -> {
                    ArrayNode all = Json.array();
                    for (Map.Entry<String, Disk> each : disks.entrySet()) {
                        Disk disk = each.getValue();
                        var entry =
                                all.addObject().put("start-node", each.getKey()).put("node-name", disk.top());
                        String named = disk.named().given();
                        if (new NamedImage(store, named, Start.NONE, true)
                                .leadsTo(disk.now().place().given())) {
                            entry.put("start-image", named);
                        }
                    }
                    return all;
                });
    }
}
