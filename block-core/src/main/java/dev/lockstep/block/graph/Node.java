package dev.lockstep.block.graph;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.BitmapFile;
import dev.lockstep.block.bitmap.Bitmapped;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;

/// A device in a graph, by the name that people and the monitor call it. Two nodes are equal if
/// they are the same.
public final class Node {
    private volatile String name;
    private volatile String driver;
    private final String filename;
    private final BlockDevice device;
    private final BlockDevice bare;
    private volatile Map<String, Gate> children;
    private volatile WriteMark writes = new WriteMark();
    private volatile boolean keepsAllocation;
    private final Map<String, Reference> references = new ConcurrentHashMap<>();

    /// A child as an image's own metadata names it.
    ///
    /// @param name the file name, resolved against the image's directory if it is relative to that
    /// @param format empty if none is recorded
    public record Reference(String name, String format) {}

    /// Keeps its own map of the children, in the given order.
    ///
    /// @param name unique in its graph
    /// @param driver what kind of device it is: `raw`, `file`, `quorum`
    /// @param filename the file at the bottom of it, as it was given; empty if there is none. Names
    ///     in an image are relative to its folder
    /// @param device what its users reach, which the graph closes when the node is removed
    /// @param bare the device itself, without the filters that its common options put around it:
    ///     for what only its driver can do
    /// @param children the edges to the devices that it uses, by what they are to it: `file`,
    ///     `backing`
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

    /// A node without such filters.
    public Node(String name, String driver, String filename, BlockDevice device, Map<String, Gate> children) {
        this(name, driver, filename, device, device, children);
    }

    /// Unique in its graph.
    public String name() {
        return name;
    }

    /// What kind of device it is.
    public String driver() {
        return driver;
    }

    /// The file at the bottom of it, or an empty text.
    public String filename() {
        return filename;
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

    boolean keepsAllocation() {
        return keepsAllocation;
    }

    /// What its users reach.
    public BlockDevice device() {
        return device;
    }

    /// The device without the filters that its common options put around it.
    public BlockDevice bare() {
        return bare;
    }

    /// How far it was written to, also before it was opened anew.
    public WriteMark writes() {
        return writes;
    }

    /// Its dirty bitmaps.
    ///
    /// @throws BlockException if what is kept of them is not possible
    public DirtyBitmaps bitmaps() throws BlockException {
        return bare instanceof Bitmapped own ? own.bitmaps() : writes.bitmaps(bare);
    }

    /// Whether a bitmap of it records what is written.
    boolean isRecording() {
        try {
            return !device.capabilities().readOnly()
                    && (bare instanceof Bitmapped own ? own.bitmaps().isRecording() : writes.isRecording());
        } catch (BlockException _) {
            return false;
        }
    }

    /// Stores its persistent bitmaps, as [Bitmapped#storeBitmaps] does.
    public void storeBitmaps() throws BlockException {
        if (bare instanceof Bitmapped own) {
            own.storeBitmaps();
        } else {
            writes.store();
        }
    }

    /// Has its persistent bitmaps kept in a file beside its image, if it has one. Called before
    /// anybody uses it.
    public void keepBitmaps() throws BlockException {
        BitmapFile file = BitmapFile.beside(filename, bare);
        if (file != null) {
            writes.keep(file);
        }
    }

    /// Closes its device, and then stores what is kept beside the image as that has left it.
    void close() throws BlockException {
        try {
            device.close();
        } finally {
            writes.store();
        }
    }

    /// Called by [Graph] before anything leads here, if this is the other one opened anew.
    void succeed(Node before) throws BlockException {
        writes = before.writes;
        DirtyBitmaps bitmaps = bitmaps();
        if (!bitmaps.equals(before.bitmaps())) {
            bitmaps.succeed(before.bitmaps());
        }
    }

    /// Called by [Graph] alone.
    void rename(String to, String kind) {
        name = to;
        driver = kind;
    }

    /// The edges to the devices that it uses at this moment, by what they are to it.
    public Map<String, Gate> children() {
        return children;
    }

    /// Called by [Change] alone, which lets no two at a node.
    void addChild(String role, Gate edge) {
        Map<String, Gate> more = new LinkedHashMap<>(children);
        more.put(role, edge);
        children = copy(more);
    }

    /// Called by [Change], and by [Graph] for an edge that nothing goes through.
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
