package dev.lockstep.block.graph;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.BitmapFile;
import dev.lockstep.block.bitmap.Bitmapped;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// A named device in a [Graph]. Nodes are compared by identity.
public final class Node {
    private volatile String name;
    private volatile String driver;
    private final String filename;
    private final BlockDevice device;
    private final BlockDevice bare;
    private volatile Map<String, Gate> children;
    private volatile WriteMark writes = new WriteMark();
    private volatile boolean keepsAllocation;
    private volatile boolean isFilledThinly;
    private volatile boolean isSuperseded;
    private volatile boolean losesWrites;
    private volatile boolean showsLoggedWrites;
    private volatile UnaryOperator<Gate> userFilter = UnaryOperator.identity();
    private final Map<String, Reference> references = new ConcurrentHashMap<>();

    /// Keeps [#close] from overlapping the flush of a shutdown. Guards `isClosed`.
    private final Semaphore lastFlush = new Semaphore(1);

    private boolean isClosed;
    private volatile boolean isFlushRequired;

    /// A child as an image's own metadata names it.
    ///
    /// @param name the file name, resolved against the image's directory if it is relative to that
    /// @param format empty if none is recorded
    public record Reference(String name, String format) {}

    /// Creates a node. The map of children is copied, in order.
    ///
    /// @param name unique in its graph
    /// @param driver the driver's name, such as `raw`, `file` or `quorum`
    /// @param filename the underlying file as it was given, or empty. Names in an image are relative to its
    ///     directory
    /// @param device the device that users reach; the graph closes it when the node is removed
    /// @param bare the driver's own device, without the wrappers for the common options
    /// @param children the child edges by role, such as `file` or `backing`
    public Node(
            String name,
            String driver,
            String filename,
            BlockDevice device,
            BlockDevice bare,
            Map<String, Gate> children) {
        this.name = name;
        this.driver = driver;
        this.filename = filename;
        this.device = device;
        this.bare = bare;
        this.children = copy(children);
    }

    /// Creates a node whose device has no wrappers.
    public Node(String name, String driver, String filename, BlockDevice device, Map<String, Gate> children) {
        this(name, driver, filename, device, device, children);
    }

    /// The node name, which is unique in its graph.
    public String name() {
        return name;
    }

    /// The driver's name.
    public String driver() {
        return driver;
    }

    /// The underlying file, or an empty string.
    public String filename() {
        return filename;
    }

    /// Returns the names of the files that hold the data behind a gate, such as backing and data files, in a stable
    /// order. It omits the children of a quorum, which may hang.
    public static List<String> filesBehind(Gate gate) {
        Node node = gate.node();
        if (node == null || node.driver().equals("quorum")) {
            return List.of();
        }
        return node.children().isEmpty()
                ? List.of(node.filename())
                : new TreeMap<>(node.children())
                        .values().stream()
                                .flatMap(child -> filesBehind(child).stream())
                                .toList();
    }

    /// Records that the image in this node has lost unflushed writes when a process was killed, or would lose them.
    public void markLosingWrites() {
        losesWrites = true;
    }

    /// Whether [#markLosingWrites] has been called.
    public boolean losesWrites() {
        return losesWrites;
    }

    /// Records that the read-only image in this node shows writes that only the mapping log of a killed process has.
    public void markLoggedWrites() {
        showsLoggedWrites = true;
    }

    /// Whether [#markLoggedWrites] has been called.
    public boolean showsLoggedWrites() {
        return showsLoggedWrites;
    }

    /// The child that the image named for a role when it was opened, or null. Options or a graph
    /// change may have put another node in that role.
    public @Nullable Reference reference(String role) {
        return references.get(role);
    }

    /// Sets the result of [#reference]. Called when the node is opened.
    public void setReference(String role, Reference reference) {
        references.put(role, reference);
    }

    /// Makes zero requests keep the node's allocation even if they allow unmapping, as
    /// `discard=ignore` requires. Called before the node has users.
    public void keepAllocation() {
        keepsAllocation = true;
    }

    /// Records that a job has moved the node's users to a copy.
    public void markSuperseded() {
        isSuperseded = true;
    }

    /// Whether a job has ever moved the node's users to a copy.
    public boolean isSuperseded() {
        return isSuperseded;
    }

    /// Sets whether the node is receiving a copy that must allocate no zeroes, whatever its `discard` option is.
    public void setFilledThinly(boolean wanted) {
        isFilledThinly = wanted;
    }

    /// Returns the value of [#setFilledThinly].
    public boolean isFilledThinly() {
        return isFilledThinly;
    }

    boolean keepsAllocation() {
        return keepsAllocation;
    }

    /// Sets the function behind [#filtered], which survives reopening. The node's owner must forbid graph changes,
    /// because the filter does not follow an edge that is redirected.
    public void filterUsers(UnaryOperator<Gate> filter) {
        userFilter = filter;
    }

    /// Returns the gate through which a new export, parent or qemu-io command uses its edge to this node. That is the
    /// edge itself, unless [#filterUsers] has been called.
    public Gate filtered(Gate edge) {
        return userFilter.apply(edge);
    }

    /// The device that the node's users reach.
    public BlockDevice device() {
        return device;
    }

    /// The driver's own device, without the wrappers for the common options.
    public BlockDevice bare() {
        return bare;
    }

    /// The node's write tracking, which survives reopening.
    public WriteMark writes() {
        return writes;
    }

    /// The node's dirty bitmaps.
    ///
    /// @throws BlockException if the stored bitmaps are invalid
    public DirtyBitmaps bitmaps() throws BlockException {
        return bare instanceof Bitmapped own ? own.bitmaps() : writes.bitmaps(bare);
    }

    /// Whether the node's own device is write-only, or its `file`, or all of its children.
    boolean isWriteOnly() {
        if (bare instanceof WriteOnlyCapable own) {
            return own.isWriteOnly();
        }
        Map<String, Gate> edges = children;
        Gate file = edges.get("file");
        return file != null
                ? file.isWriteOnly()
                : !edges.isEmpty() && edges.values().stream().allMatch(Gate::isWriteOnly);
    }

    /// Whether the node is writable and has an enabled bitmap.
    public boolean isRecording() {
        try {
            return !device.capabilities().readOnly()
                    && (bare instanceof Bitmapped own ? own.bitmaps().isRecording() : writes.isRecording());
        } catch (BlockException _) {
            return false;
        }
    }

    /// Marks the whole disk in the enabled bitmaps, because the node now shows other data. It must be drained.
    public void markReplaced() throws BlockException {
        DirtyBitmaps bitmaps = bitmaps();
        writes.disownFile();
        if (isRecording()) {
            bitmaps.beforeWrite();
        }
        bitmaps.mark(0, bitmaps.size());
    }

    /// Stores its persistent bitmaps, as [Bitmapped#storeBitmaps] does.
    public void storeBitmaps() throws BlockException {
        if (bare instanceof Bitmapped own) {
            own.storeBitmaps();
        } else {
            writes.store();
        }
    }

    /// Stores the persistent bitmaps in a side file, if the image is a regular file. Called before the node has
    /// users.
    public void keepBitmaps() throws BlockException {
        BitmapFile file = BitmapFile.beside(filename, bare);
        if (file != null) {
            writes.keep(file);
        }
    }

    /// Makes the graph flush the node before it closes it.
    void requireFlush() {
        isFlushRequired = true;
    }

    boolean isFlushRequired() {
        return isFlushRequired;
    }

    /// Transfers a required flush to the node that takes this one's place.
    void passFlushTo(Node successor) {
        if (isFlushRequired) {
            isFlushRequired = false;
            successor.requireFlush();
        }
    }

    void flushIfRequired() throws BlockException {
        lastFlush.acquireUninterruptibly();
        try {
            if (isFlushRequired && !isClosed && !device.capabilities().readOnly()) {
                ClientWrites.runClosing(device::flush);
            }
        } finally {
            lastFlush.release();
        }
    }

    /// Closes the device and then stores the bitmap side file, which records the image's final modification time.
    void close() throws BlockException {
        lastFlush.acquireUninterruptibly();
        isClosed = true;
        lastFlush.release();
        try {
            ClientWrites.runClosing(device::close);
        } finally {
            writes.store();
        }
    }

    /// Takes over the write tracking, bitmaps, filter and lasting failures of the node that this one reopens. Called
    /// before it has users.
    void succeed(Node before) throws BlockException {
        writes = before.writes;
        userFilter = before.userFilter;
        children().forEach((role, edge) -> {
            Gate old = before.children().get(role);
            if (old != null && old.lastingFailure != null) {
                edge.setLastingFailure(old.lastingFailure);
            }
        });
        DirtyBitmaps bitmaps = bitmaps();
        if (!bitmaps.equals(before.bitmaps())) {
            bitmaps.succeed(before.bitmaps());
        }
    }

    /// Called only by [Graph].
    void rename(String to, String kind) {
        name = to;
        driver = kind;
    }

    /// The current child edges, by role.
    public Map<String, Gate> children() {
        return children;
    }

    /// Called only by the [Change] that has reserved this node.
    void addChild(String role, Gate edge) {
        Map<String, Gate> more = new LinkedHashMap<>(children);
        more.put(role, edge);
        children = copy(more);
    }

    /// Called by a [Change], or by [Graph] for an idle edge.
    void removeChild(String role) {
        Map<String, Gate> fewer = new LinkedHashMap<>(children);
        fewer.remove(role);
        children = copy(fewer);
    }

    @Override
    public String toString() {
        return name;
    }

    private static Map<String, Gate> copy(Map<String, Gate> children) {
        return Collections.unmodifiableMap(new LinkedHashMap<>(children));
    }
}
