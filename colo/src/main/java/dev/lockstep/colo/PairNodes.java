package dev.lockstep.colo;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.concat.Concatenation;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The nodes of a pair in the graph that its monitor changes. Their names depend on the side:
///
/// | it leads | it follows | what it is |
/// |---|---|---|
/// | the pair's name | `active-disk` | what this side's guest sees |
/// | | `hidden-disk` | the disk as it was at the current checkpoint |
/// | `local` | `secondary-disk` | this side's disk |
/// | `remote` | | the peer's disk, while there is one |
///
/// A side with several disks has a node for each, called as the disk is, and the table's nodes are
/// of one device in which they follow each other.
///
/// Anybody can read them and put nodes above them. The pair alone writes to them and changes them,
/// since what got past it would not be replicated. On a side that leads, filters can be put between
/// the guest and the pair. On one that follows they cannot, because what the guest sees changes
/// there without the guest's doing, which a job's filter would miss.
public final class PairNodes implements AutoCloseable {
    /// What the peer's disk is called.
    public static final String REMOTE = "remote";

    /// What the disk of a side that leads is called.
    public static final String LOCAL = "local";

    /// What the guest of a side that follows sees.
    static final String ACTIVE = "active-disk";

    private static final String HIDDEN = "hidden-disk";
    private static final String FOLLOWING = "secondary-disk";

    /// Each of several disks begins at a multiple of this, so that it keeps its alignment, and that
    /// no cluster of a buffer is of two disks.
    private static final int SLOT_BYTES = 64 << 10;

    private static final Access ALONE = new Access(false, Access.Sharing.NOBODY, Access.Changes.NONE);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Daemon daemon;
    private final Graph graph;
    private final String pair;
    private final List<Part> parts = new ArrayList<>();
    private final Gate disk;
    private @Nullable Gate guest;

    /// A disk in the device of its side.
    ///
    /// @param edge the way to the disk alone
    /// @param offset where it begins in that device
    public record Part(Disk disk, Gate edge, long offset) {}

    /// Opens the disks of a side to write to them. Where the format of one is to be found by
    /// looking, what looks raw keeps looking so, and its user is warned.
    ///
    /// @param pair the pair's name
    /// @throws IOException with one sentence if one cannot be opened
    public PairNodes(Daemon daemon, String pair, Disks disks) throws IOException {
        this.daemon = daemon;
        this.graph = daemon.graph();
        this.pair = pair;
        boolean opened = false;
        try {
            long end = 0;
            for (Disk each : disks.all()) {
                String name = disks.areNamed() ? each.name() : FOLLOWING;
                Gate edge = connect(openDisk(each, free(name), true));
                parts.add(new Part(each, edge, end));
                end += edge.size() + gapAfter(edge);
            }
            disk = disks.areNamed() ? connect(inOne()) : parts.getFirst().edge();
            opened = true;
        } finally {
            if (!opened) {
                parts.forEach(part -> graph.disconnect(part.edge()));
            }
        }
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

    private Node openDisk(Disk file, String name, boolean warns) throws BlockException {
        Opened opened =
                Drivers.all().open(graph, file.tree().with("node-name", name), Inherited.NOTHING.withUnmap(true));
        if (warns) {
            OpenImage.warnOfGuesses(opened);
        }
        Node root = opened.root();
        opened.leaveToGraph();
        // What is raw is its file, and people know it by its format.
        if (root.children().isEmpty()) {
            graph.rename(root, name, "raw");
            root.keepBitmaps();
        }
        return root;
    }

    /// The name of the pair.
    public String pair() {
        return pair;
    }

    /// The way to the disk, or to the device of all.
    public Gate disk() {
        return disk;
    }

    /// Each disk.
    public List<Part> parts() {
        return List.copyOf(parts);
    }

    /// The disk of a name, which a lone one need not be given.
    public Part part(String name) throws QmpException {
        List<String> names = parts.stream().map(part -> part.disk().name()).toList();
        int index = name.isEmpty() && parts.size() == 1 ? 0 : names.indexOf(name);
        if (index < 0) {
            throw new QmpException(
                    parts.size() == 1
                            ? "this pair has one disk: leave out --disk"
                            : "say with --disk which of %s is meant".formatted(String.join(", ", names)));
        }
        return parts.get(index);
    }

    /// What a peer must have too.
    ///
    /// @param name what it takes the pair's name for
    public LinkProtocol.Common common(String name) {
        String disks = parts.stream()
                .filter(part -> !part.disk().name().isEmpty())
                .map(part -> " %s:%d".formatted(part.disk().name(), part.edge().size()))
                .collect(Collectors.joining());
        return new LinkProtocol.Common(name + disks, disk.size());
    }

    /// Closes the disks and opens them again, because one that failed a flush fails all others
    /// until then.
    public void renewDisk() throws BlockException {
        for (Part part : parts) {
            Node present = target(part.edge());
            graph.renew(present, () -> openDisk(part.disk(), present.name(), false));
        }
    }

    /// This side leads from now on: what its guest sees changes by the guest's writes alone.
    public void lead() {
        Node local = target(disk);
        graph.rename(local, LOCAL, local.driver());
        if (guest != null) {
            graph.rename(target(guest), pair, "quorum", "backing");
            graph.allow(guest, Access.Changes.FILTERS);
        }
    }

    /// Adds what the guest of a side that leads sees.
    ///
    /// @return the guest's edge
    public Gate serve(BlockDevice device) throws BlockException {
        Gate edge = serve(pair, "quorum", target(disk).filename(), device, Map.of("file", disk));
        graph.allow(edge, Access.Changes.FILTERS);
        return edge;
    }

    /// Adds what the guest of a side that follows sees.
    ///
    /// @param hidden stands for the buffer below what the guest has written
    /// @param buffers where both are kept
    /// @return the guest's edge
    public Gate serve(BlockDevice device, BlockDevice hidden, SecondaryOptions.Buffers buffers) throws BlockException {
        String place = buffers.toString();
        Map<String, Gate> disks = Map.of("backing", graph.connect(target(disk), true));
        Node below = new Node(free(HIDDEN), "replication", place, hidden, disks);
        graph.add(below);
        Map<String, Gate> children = Map.of("backing", connect(below), "file", disk);
        Gate edge = serve(free(ACTIVE), "replication", place, device, children);
        if (!buffers.outlivesProcess()) {
            Options volatileCache = Options.EMPTY.with("cache.no-flush", "on");
            daemon.describe(below, volatileCache);
            daemon.describe(target(edge), volatileCache);
        }
        return edge;
    }

    private Gate serve(String name, String driver, String file, BlockDevice device, Map<String, Gate> children)
            throws BlockException {
        Node node = new Node(name, driver, file, device, children);
        graph.add(node);
        Gate edge = connect(node);
        guest = edge;
        return edge;
    }

    /// Adds the disk of a peer, and closes it with [#detach].
    ///
    /// @return the way to it
    public Gate attach(BlockDevice remote) throws BlockException {
        Node node = new Node(free(REMOTE), "nbd", remote.description(), remote, Map.of());
        graph.add(node);
        return connect(node);
    }

    /// Takes the disk of a peer away when nothing is in flight there any more.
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

    /// The pair itself may be called so, or a node that somebody else has added.
    private String free(String name) {
        return name.equals(pair) || graph.node(name) != null ? graph.freshName() : name;
    }

    /// Flushes and closes the disk. Nothing is in flight, and nobody else uses the nodes.
    @Override
    public void close() throws IOException {
        try {
            disk.flush();
        } finally {
            graph.disconnect(guest == null ? disk : guest);
        }
    }
}
