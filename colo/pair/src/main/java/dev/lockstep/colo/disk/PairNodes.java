package dev.lockstep.colo.disk;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Urls;
import dev.lockstep.block.concat.Concatenation;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.TruncationGuard;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.luks.MissingPassword;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import dev.lockstep.qmp.QmpException;
import java.io.Flushable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BiFunction;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The nodes of a pair in the block graph of its monitor. Their names depend on the role:
///
/// | primary | secondary | content |
/// |---|---|---|
/// | the pair's name | `active-disk` | what this node's guest sees |
/// | | `hidden-disk` | the disk as it was at the current checkpoint |
/// | `local` | `secondary-disk` | this node's disk |
/// | `remote` | | the peer's disk, during a session |
/// | `remote-NAME` | | instead of `remote`, the disk of each member that has a session |
///
/// With several disks, each has a node of its own name, and the nodes in the table are their concatenation.
///
/// Other users can read the nodes and put nodes above them. Only the pair writes to them, because other writes
/// would not be replicated. A primary allows filters between the guest and the pair. A secondary does not,
/// because a checkpoint changes what its guest sees without a write that the filter could observe.
public final class PairNodes implements AutoCloseable {
    /// The node name of the peer's disk.
    private static final String REMOTE = "remote";

    /// The node name of a primary's local disk.
    public static final String LOCAL = "local";

    /// The node name of the one of several disks that has the pair's name.
    public static final String NAMESAKE = "pair-disk";

    /// The node name of the disk that a secondary's guest sees.
    static final String ACTIVE = "active-disk";

    private static final String HIDDEN = "hidden-disk";
    private static final String FOLLOWING = "secondary-disk";

    /// Each of several disks begins at a multiple of this, so that it stays aligned and no buffer
    /// cluster spans two disks.
    private static final int SLOT_BYTES = 64 << 10;

    private static final Access ALONE = new Access(false, Access.Sharing.NOBODY, Access.Changes.NONE);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Daemon daemon;
    private final Graph graph;
    private final String pair;
    private final boolean concatenated;
    private volatile List<Part> parts = List.of();
    private volatile Gate disk;

    /// The disks that are regular files.
    private final Map<Disk, ImageFile> files = new ConcurrentHashMap<>();

    /// Whether a peer has every acknowledged write; see [TruncationGuard].
    public volatile boolean isRedundant;

    public final Surplus surplus = new Surplus(this);

    /// The node that the guest sees, and the guest's edge to it; null between [#retire] and [#serve].
    private volatile @Nullable Served served;

    /// Why an image was found to be cut off at the start; null if none was.
    private @Nullable BlockException cutOff;

    private record Served(Node top, Gate guest, @Nullable Node hidden) {}

    /// One disk within the concatenated device.
    ///
    /// @param edge the gate to this disk alone. It has the disk's size, although the image may be larger
    /// @param offset where the disk begins in the concatenated device, in bytes
    public record Part(Disk disk, Gate edge, long offset) {
        /// Returns the size of the image in bytes.
        public long capacity() {
            return edge.device().size();
        }

        /// Whether the image has the size of a block device, which only its volume manager changes.
        public boolean isDevice() {
            return edge.growsWithStaleData() && !edge.placesOnWrite();
        }
    }

    /// Opens a node's disks for writing. A disk that is probed as raw causes a warning, and rejects
    /// writes that would change the result of the probe.
    ///
    /// @param pair the pair's name
    /// @throws IOException if a disk cannot be opened
    public PairNodes(Daemon daemon, String pair, Disks disks) throws IOException {
        this.daemon = daemon;
        this.graph = daemon.graph();
        this.pair = pair;
        concatenated = disks.areNamed();
        List<Part> opened = new ArrayList<>();
        try {
            for (Disk each : disks.all()) {
                String name = !concatenated ? FOLLOWING : each.name().equals(pair) ? NAMESAKE : each.name();
                Node node = TruncationGuard.acceptingCutOff(e -> cutOff = e, () -> openDisk(each, free(name), true));
                Gate edge = connect(node);
                edge.limit(edge.size());
                opened.add(new Part(each, edge, 0));
            }
            disk = arrange(opened);
            noteFiles();
        } catch (IOException | RuntimeException e) {
            opened.forEach(part -> graph.disconnect(part.edge()));
            if (MissingPassword.isCauseOf(e)) {
                throw new IOException(
                        ("cannot open %s: it has a password, and a node encrypts only above its copy. Pass -f raw, with"
                                        + " --key-file if that option has encrypted it, or else to let the client decrypt it")
                                .formatted(Urls.redact(
                                        disks.all().get(opened.size()).image())));
            }
            throw e;
        }
    }

    private void noteFiles() throws IOException {
        for (Part part : parts) {
            ImageFile.of(part.disk(), target(part.edge()).driver()).ifPresent(it -> files.put(part.disk(), it));
        }
    }

    /// Concatenates the disks, and returns the gate to the result.
    private Gate arrange(List<Part> disks) throws BlockException {
        List<Part> placed = new ArrayList<>();
        long end = 0;
        for (Part part : disks) {
            placed.add(new Part(part.disk(), part.edge(), end));
            end += part.edge().size() + gapAfter(part.edge());
        }
        parts = List.copyOf(placed);
        return concatenated ? connect(inOne()) : parts.getFirst().edge();
    }

    /// Gives a disk another size. An image grows if it is too small, and never shrinks. The pair is not served, and
    /// the part of the image that the disk gains has been zeroed; see [Surplus].
    public void resize(String name, long bytes) throws IOException {
        Gate edge = part(name).edge();
        long reached = edge.size();
        if (concatenated) {
            Node all = target(disk);
            parts.forEach(part -> graph.release(all, part.edge()));
            graph.rename(all, graph.freshName(), all.driver());
            graph.disconnect(disk);
        }
        try {
            edge.limit(bytes);
            if (edge.size() < bytes) {
                edge.resize(bytes);
                edge.flush();
            }
            reached = bytes;
        } finally {
            edge.limit(reached);
            disk = arrange(parts);
        }
    }

    /// Returns the size of each image in bytes.
    public List<Long> capacities() {
        return parts.stream().map(Part::capacity).toList();
    }

    /// Returns the image format of each disk; an empty string for one that is open through a filter.
    public List<String> formats() {
        return parts.stream()
                .map(part -> target(part.edge()).driver())
                .map(driver -> Drivers.isFilter(driver) ? "" : driver)
                .toList();
    }

    private static long gapAfter(Gate disk) {
        return -disk.size() & (SLOT_BYTES - 1);
    }

    private Node inOne() throws BlockException {
        List<Gate> row = new ArrayList<>();
        Map<String, Gate> children = new LinkedHashMap<>();
        for (Part part : parts) {
            row.add(part.edge());
            row.add(new Gate(new NullDevice(gapAfter(part.edge()), Duration.ZERO, true)));
            children.put(part.disk().name(), part.edge());
        }
        Node node = new Node(free(FOLLOWING), "concat", "", new Concatenation(row), children);
        graph.add(node);
        return node;
    }

    private Node openDisk(Disk file, String name, boolean isStart) throws BlockException {
        NamedImage.check(file.tree(), Use.REPLICATE);
        if (isStart) {
            BaseRule.check(file.tree(), List.of());
        }
        // A format's file may be longer than it needs, so a write could make a truncated one look complete.
        AtomicBoolean isRaw = new AtomicBoolean();
        Opened opened =
                PageCache.evictingOnOpen(() -> ExclusiveDevices.claimingOnOpen(() -> TruncationGuard.guardingOnOpen(
                        () -> isRedundant && isRaw.get(),
                        () -> Drivers.all()
                                .open(graph, file.tree().with("node-name", name), Inherited.NOTHING.withUnmap(true)))));
        if (isStart) {
            OpenImage.warnOfGuesses(opened);
        }
        Node root = opened.root();
        opened.options().keySet().forEach(daemon::watch);
        opened.leaveToGraph();
        // A raw image has no format node, but is reported under its format.
        if (root.children().isEmpty()) {
            isRaw.set(true);
            graph.rename(root, name, "raw");
            root.keepBitmaps();
        }
        return root;
    }

    /// Returns the name of the pair.
    public String pair() {
        return pair;
    }

    /// Returns the gate to the only disk, or to the concatenation of all.
    public Gate disk() {
        return disk;
    }

    /// Puts a filter between each local disk, or the concatenation of all, and the users that the monitor adds.
    ///
    /// @param filter receives the user's edge, and the pair's own edge to the same node
    public void filterUsers(BiFunction<Gate, Gate, BlockDevice> filter) {
        Stream.concat(Stream.of(disk), parts.stream().map(Part::edge))
                .forEach(own -> target(own).filterUsers(edge -> new Gate(filter.apply(edge, own))));
    }

    /// Starts the write-back of the images' dirty pages. It blocks while the drive's queue is full.
    public void startWriteback() {
        parts().forEach(part -> ImageFiles.startWriteback(graph, part.edge()));
    }

    /// Returns when a file that an image refers to, such as a backing file, was last modified; 0 if there is none.
    public long dependenciesModifiedMillis() {
        return parts.stream()
                .flatMap(part -> storageOf(part.edge())
                        .filter(file -> !file.equals(part.disk().file())))
                .filter(Files::isRegularFile)
                .mapToLong(file -> file.toFile().lastModified())
                .max()
                .orElse(0);
    }

    /// Whether data lies on a block device or a server, where no modification time shows a change.
    public boolean hasUntimedStorage() {
        return !parts.stream().flatMap(part -> storageOf(part.edge())).allMatch(Files::isRegularFile);
    }

    /// Returns the names of the nodes without children that an edge leads to.
    private Stream<Path> storageOf(Gate edge) {
        Node node = target(edge);
        return node.children().isEmpty()
                ? Stream.of(Path.of(node.filename()))
                : node.children().values().stream().flatMap(this::storageOf);
    }

    /// Lifts the I/O limits, and lists the disks for a [dev.lockstep.block.Shutdown].
    public Map<String, Flushable> prepareStop() {
        parts().forEach(part -> ClientWrites.requireFlush(graph, part.edge()));
        return daemon.prepareStop();
    }

    /// Returns [Disks#mostPrivateFile], whose access rights the node's files get.
    public @Nullable Path mostPrivateFile() {
        return new Disks(parts.stream().map(Part::disk).toList()).mostPrivateFile();
    }

    /// Whether a disk's image has a backing file.
    public boolean isOverlay(Part part) {
        return target(part.edge()).children().containsKey("backing");
    }

    /// Returns the disks in order.
    public List<Part> parts() {
        return parts;
    }

    /// Returns the disk with a name, which may be empty for a pair's only disk.
    public Part part(String name) throws QmpException {
        List<String> names = parts.stream().map(part -> part.disk().name()).toList();
        int index = name.isEmpty() && parts.size() == 1 ? 0 : names.indexOf(name);
        if (index < 0) {
            throw new QmpException(
                    parts.size() == 1
                            ? "this pair has only one disk; omit --disk"
                            : "pass --disk with one of %s".formatted(String.join(", ", names)));
        }
        return parts.get(index);
    }

    /// Returns the names and sizes that the peer must match.
    ///
    /// @param name the pair's name on the peer
    public LinkProtocol.Common common(String name) {
        String disks = parts.stream()
                .filter(part -> !part.disk().name().isEmpty())
                .map(part -> " %s:%d".formatted(part.disk().name(), part.edge().size()))
                .collect(Collectors.joining());
        return new LinkProtocol.Common(name + disks, disk.size());
    }

    /// Returns the damage if the tables of a local image refer to data that its file lacks. Call it before the first
    /// write, which may extend the file. It reads all tables.
    ///
    /// @param hasPeer whether the disks have been replicated, so that a resync can repair them
    /// @throws BlockException if an image is cut off and has no such repair
    public Optional<String> findCorruption(boolean hasPeer) throws BlockException {
        if (cutOff != null && (!hasPeer || files.size() < parts.size())) {
            throw cutOff;
        }
        if (cutOff != null || !hasPeer) {
            return Optional.ofNullable(cutOff).map(Throwable::getMessage);
        }
        for (Part part : parts) {
            try {
                if (files.containsKey(part.disk())) {
                    readTables(part.edge());
                }
            } catch (BlockException e) {
                // The request that meets any other error reports it.
                if (e.kind() == Kind.CORRUPT) {
                    return Optional.of(e.getMessage());
                }
            }
        }
        return Optional.empty();
    }

    /// Reads all tables of the images that have any. No write repairs a table that the drive cannot read.
    public void readTables() throws BlockException {
        for (Part part : parts) {
            readTables(part.edge());
        }
    }

    private static void readTables(Gate edge) throws BlockException {
        for (long at = 0; edge.placesOnWrite() && at < edge.size(); ) {
            at = edge.extents(at, edge.size() - at).getLast().end();
        }
    }

    /// Returns the damage if another program has truncated a raw image. It blocks.
    ///
    /// @param removals whether an image that was deleted or replaced counts too
    public Optional<String> findDamage(boolean removals) throws IOException {
        for (Part part : parts) {
            ImageFiles.measure(graph, part.edge());
            ImageFile file = files.get(part.disk());
            Optional<String> damage = file == null
                    ? Optional.empty()
                    : file.findTruncation(part.edge().size());
            if (damage.isEmpty() && file != null && removals) {
                damage = file.findRemoval();
            }
            if (damage.isPresent()) {
                return damage;
            }
        }
        return Optional.empty();
    }

    /// Gives each disk an image of its size again, and reopens it. The content is undefined afterwards.
    ///
    /// @param damage the message that has reported the damage, which names the image
    public void restoreDisks(String damage) throws IOException {
        for (Part part : parts) {
            ImageFile file = files.get(part.disk());
            if (file != null) {
                file.restore(
                        part.edge().size(),
                        parts.size() == 1 || damage.contains(file.path().toString()));
            }
        }
        try {
            reopen();
        } finally {
            noteFiles();
        }
    }

    /// Reopens the disks. A disk whose flush has failed fails all further flushes until it is reopened.
    ///
    /// @throws BlockException `CORRUPT` if a path no longer leads to the whole image
    public void renewDisk() throws BlockException {
        Optional<String> damage;
        try {
            damage = findDamage(true);
        } catch (IOException e) {
            throw new BlockException(Kind.IO, "cannot reopen the disk: " + e.getMessage(), e);
        }
        if (damage.isPresent()) {
            throw new BlockException(Kind.CORRUPT, damage.get());
        }
        reopen();
    }

    private void reopen() throws BlockException {
        for (Part part : parts) {
            Node present = target(part.edge());
            graph.renew(present, () -> openDisk(part.disk(), present.name(), false));
        }
    }

    /// Gives the nodes a primary's names, and allows filters above the pair.
    public void promote() {
        Served current = Objects.requireNonNull(served);
        Node local = target(disk);
        graph.rename(local, LOCAL, local.driver());
        graph.rename(
                current.top(), pair, "quorum", current.hidden() == null ? new String[0] : new String[] {"backing"});
        graph.allow(current.guest(), Access.Changes.FILTERS);
        served = new Served(current.top(), current.guest(), null);
    }

    /// Adds the nodes of a secondary, and returns the guest's edge.
    ///
    /// @param device what the guest sees
    /// @param hidden the disk at the checkpoint; null without buffers
    /// @param buffers where the checkpoint is kept; null if there is none
    public Gate serve(BlockDevice device, @Nullable BlockDevice hidden, @Nullable Buffers buffers)
            throws BlockException {
        Node local = target(disk);
        graph.rename(local, FOLLOWING, local.driver());
        String place = buffers == null ? local.filename() : buffers.toString();
        Map<String, Gate> children = new LinkedHashMap<>();
        Node below = null;
        if (hidden != null) {
            below = new Node(free(HIDDEN), "replication", place, hidden, Map.of("backing", graph.connect(local, true)));
            graph.add(below);
            children.put("backing", connect(below));
        }
        children.put("file", disk);
        Node top = new Node(free(ACTIVE), "replication", place, device, children);
        graph.add(top);
        Gate guest = connect(top);
        served = new Served(top, guest, below);
        if (below != null && buffers != null && !buffers.outlivesProcess()) {
            Options volatileCache = Options.EMPTY.with("cache.no-flush", "on");
            daemon.describe(below, volatileCache);
            daemon.describe(top, volatileCache);
        }
        return guest;
    }

    /// Fails the jobs on the guest's node, and releases the requests that wait for their targets. It does not block.
    public void abortJobs(BlockException cause) {
        Served current = served;
        if (current == null) {
            return;
        }
        for (Node node : graph.nodes()) {
            if (!node.equals(current.top())
                    && node.bare() instanceof Abortable filter
                    && graph.isAbove(node, current.top())) {
                filter.abort(cause);
            }
        }
    }

    /// Takes the guest's node out of service and keeps the disks open. Its device fails every request by now.
    /// Other users of the node keep it under a generated name, until they give it up.
    public void retire() {
        Served current = served;
        if (current == null) {
            return;
        }
        served = null;
        graph.release(current.top(), disk);
        graph.rename(
                current.top(),
                graph.freshName(),
                current.top().driver(),
                current.hidden() == null ? new String[0] : new String[] {"backing"});
        if (current.hidden() != null && graph.nodes().contains(current.hidden())) {
            graph.rename(current.hidden(), graph.freshName(), current.hidden().driver(), "backing");
        }
        graph.disconnect(current.guest());
        // The edge stays quiesced, and a request that was already on its way would wait at it indefinitely.
        current.guest().fail(new BlockException(Kind.GONE, "this node has stopped serving the disk"));
    }

    /// Returns the node name of a member's disk, or of the peer's for the empty name.
    public static String remoteName(String member) {
        return member.isEmpty() ? REMOTE : REMOTE + "-" + member;
    }

    /// Adds a member's disk below the pair's node, and returns the edge to it.
    public Gate attach(String member, BlockDevice remote) throws BlockException {
        Node node = new Node(free(remoteName(member)), "nbd", remote.description(), remote, Map.of());
        graph.add(node);
        Gate edge = connect(node);
        graph.adopt(Objects.requireNonNull(served).top(), remoteName(member), edge);
        return edge;
    }

    /// Names an attached disk after a member. It does not block.
    public void relink(String member, Gate remote) {
        unlink(remote);
        graph.rename(target(remote), free(remoteName(member)), "nbd");
        graph.adopt(Objects.requireNonNull(served).top(), remoteName(member), remote);
    }

    /// Takes a peer's disk from the pair's node and frees its name. It does not block.
    public void unlink(Gate remote) {
        Served current = served;
        if (current != null) {
            graph.release(current.top(), remote);
        }
        graph.rename(target(remote), graph.freshName(), "nbd");
    }

    /// Closes the peer's disk after [#unlink], when nothing is in flight there.
    public void detach(Gate remote) {
        try {
            graph.disconnect(remote);
        } catch (UncheckedIOException e) {
            LOG.debug("closing the peer's disk: {}", e.getMessage());
        }
    }

    private Gate connect(Node node) throws BlockException {
        graph.leaveToUsers(node);
        return graph.connect(node, "pair '%s'".formatted(pair), ALONE);
    }

    private Node target(Gate edge) {
        return Objects.requireNonNull(graph.target(edge));
    }

    /// Returns an unused node name. The pair, or a node that a user has added, may have the preferred
    /// one.
    private String free(String name) {
        return name.equals(pair) || graph.node(name) != null ? graph.freshName() : name;
    }

    /// Flushes and closes the disks. No request may be in flight, and the nodes must have no other
    /// users.
    @Override
    public void close() throws IOException {
        try {
            disk.flush();
        } finally {
            retire();
            graph.disconnect(disk);
        }
    }
}
