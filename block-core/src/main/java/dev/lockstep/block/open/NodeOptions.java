package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Permissions;
import dev.lockstep.block.open.ImpliedEdge.Role;
import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.quorum.QuorumDevice;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;

/// The options of one node, from which its driver reads values and requests children.
public final class NodeOptions extends OptionReader {
    private final String driver;
    private final Common common;
    private final Registry.Reading reading;
    private final List<Edge> edges = new ArrayList<>();
    private final List<ImpliedEdge> implied = new ArrayList<>();
    private List<QuorumEdge> copies = List.of();

    /// The options that every driver has.
    ///
    /// @param nodeName empty if none was given
    /// @param inheritable the node's settings, which are also its children's defaults
    public record Common(String nodeName, Inherited inheritable) {
        /// Returns whether the node is read-only.
        public boolean readOnly() {
            return inheritable.readOnly();
        }

        /// Returns the cache mode. With direct I/O, `no-flush` is not applied.
        public CacheMode cache() {
            if (inheritable.direct()) {
                return CacheMode.NONE;
            }
            return inheritable.noFlush() ? CacheMode.UNSAFE : CacheMode.WRITEBACK;
        }
    }

    NodeOptions(Options tree, String prefix, String driver, Inherited inherited, Registry.Reading reading)
            throws BlockException {
        super("the driver '" + driver + "'", prefix, tree);
        this.driver = driver;
        this.reading = reading;
        String _ = textOrNull("driver");
        this.common = readCommon(inherited);
    }

    /// Returns the options that every driver has.
    public Common common() {
        return common;
    }

    /// Returns whether the node is defined inside a child of a quorum.
    public boolean isInQuorum() {
        return whole("").contains("children.");
    }

    /// Requests a filter's required child, which is written whenever the filter is.
    public Edge child(String key) throws BlockException {
        return child(key, Sharing.AS_USERS);
    }

    /// Requests a filter's required child, with additional permissions.
    public Edge child(String key, Permissions permissions) throws BlockException {
        Edge edge = child(key);
        edge.require(permissions);
        return edge;
    }

    /// Requests the required child of a filter that must see every write. While the filter has a
    /// writer, nothing else may write to the child.
    public Edge watched(String key) throws BlockException {
        return child(key, Sharing.EVERY_WRITE);
    }

    /// A required child that only this filter may write to, from the time that it is opened. See
    /// [Sharing#PERMANENT].
    public Edge guarded(String key) throws BlockException {
        return child(key, Sharing.PERMANENT);
    }

    /// Requests a required child that this node only reads, and that others may write.
    public Edge observed(String key) throws BlockException {
        Edge edge = child(key);
        edge.setReadOnly();
        return edge;
    }

    /// Requests the required child of a filter that also writes to the two images below that child.
    /// They are opened writable unless their options say otherwise.
    public Edge childAboveWritten(String key) throws BlockException {
        Option found = required(key);
        return edge(
                found instanceof Options tree ? withWritten(tree, 2) : found,
                key,
                common.inheritable().forChild(),
                Sharing.AS_USERS);
    }

    /// Nodes that are already open or explicitly absent are left unchanged.
    private static Options withWritten(Options tree, int depth) {
        String key = Role.BACKING.key();
        Option backing = tree.values().getOrDefault(key, Options.EMPTY);
        if (depth == 0 || !(backing instanceof Options below)) {
            return tree;
        }
        Options written = below.find("read-only") == null ? below.with("read-only", "off") : below;
        return tree.with(key, withWritten(written, depth - 1));
    }

    /// Requests a format's required child, to which nothing else may write.
    public Edge storage(String key) throws BlockException {
        return child(key, Sharing.NOBODY);
    }

    private Edge child(String key, Sharing sharing) throws BlockException {
        return edge(required(key), key, common.inheritable().forChild(), sharing);
    }

    private Option required(String key) throws BlockException {
        Option found = take(key);
        if (found == null) {
            throw invalid("the driver '%s' requires the child '%s'".formatted(driver, whole(key)));
        }
        return found;
    }

    /// Requests the `backing` child. An empty string or null disables it, regardless of the image's
    /// header. A tree without `driver` and `file` adds options for the backing file that the image
    /// names.
    public ImpliedEdge backing() throws BlockException {
        return implied(Role.BACKING, common.inheritable().forChild().withReadOnly(true));
    }

    /// Requests the `data-file` child, for an image with an external data file.
    public ImpliedEdge dataFile() throws BlockException {
        return implied(Role.DATA, common.inheritable().forChild());
    }

    /// Requests the `data-file` child, whose name is relative to the image's directory.
    public ImpliedEdge dataFileBeside() throws BlockException {
        return implied(Role.DATA_BESIDE, common.inheritable().forChild());
    }

    /// Requests the `extents` children, for an image that consists of several files.
    public ImpliedEdge extents() throws BlockException {
        return implied(Role.EXTENT, common.inheritable().forChild());
    }

    private ImpliedEdge implied(Role role, Inherited inherited) throws BlockException {
        Option value = take(role.key());
        ImpliedEdge.Choice choice = switch (value) {
            case null -> new ImpliedEdge.Completed(Options.EMPTY);
            case Option.Nothing _ -> new ImpliedEdge.Absent();
            case Option.Text(String name) when name.isEmpty() -> new ImpliedEdge.Absent();
            case Options tree
            when tree.find("driver") == null && tree.find("file") == null -> new ImpliedEdge.Completed(tree);
            default -> new ImpliedEdge.Given(edge(value, role.key(), inherited, role.sharing()));
        };
        ImpliedEdge edge = new ImpliedEdge(role, choice, reading, inherited);
        implied.add(edge);
        return edge;
    }

    /// Requests a quorum's children, given as `children.0.driver=...` or as an array. The quorum opens them itself.
    /// They are written whenever the node is, and nothing else may write to them.
    ///
    /// @param repairs whether the node writes to them even if it has no writer itself
    /// @param isCompared whether every read compares several of them
    List<QuorumEdge> copies(String key, boolean repairs, boolean isCompared) throws BlockException {
        List<Option> items = items(key, "devices");
        if (items.size() > QuorumDevice.CHILDREN_MAX) {
            throw invalid("a quorum can have at most %d children".formatted(QuorumDevice.CHILDREN_MAX));
        }
        Inherited inherited = common.inheritable().forChild().withReadOnly(common.readOnly() && !repairs);
        var access = new Access(inherited.readOnly(), repairs ? Sharing.NOBODY : Sharing.USERS_ALONE);
        QuorumParent.Reader reader = (child, role) -> target(child, role, inherited);
        var parent = new QuorumParent(
                access, inherited, reading.drivers(), reader, common.nodeName(), items.size() > 1, isCompared);
        copies = parent.edges;
        for (Option one : items) {
            String role = key + "." + copies.size();
            copies.add(new QuorumEdge(parent, role, () -> reader.read(one, role)));
        }
        return copies();
    }

    /// Returns a view, which also shows the children that the quorum takes from its state while it is opened.
    List<QuorumEdge> copies() {
        return Collections.unmodifiableList(copies);
    }

    /// Returns the children that the driver has requested.
    List<Edge> edges() {
        return List.copyOf(edges);
    }

    /// Returns the children that the driver may open once it has read the image.
    List<ImpliedEdge> implied() {
        return List.copyOf(implied);
    }

    private Edge edge(Option value, String role, Inherited inherited, Sharing sharing) throws BlockException {
        Edge edge = new Edge(role, target(value, role, inherited), new Access(inherited.readOnly(), sharing));
        edges.add(edge);
        return edge;
    }

    private Edge.Target target(Option value, String role, Inherited inherited) throws BlockException {
        String path = whole(role);
        return switch (value) {
            case Option.Text(String name) -> reading.reference(name, role, path + ".", inherited);
            case Options options -> new Edge.Described(reading.node(options, path + ".", inherited));
            default -> throw invalid("'%s' must be a node definition or a node name".formatted(path));
        };
    }

    private Common readCommon(Inherited inherited) throws BlockException {
        String nodeName = textOrNull("node-name");
        // The registry implements this option for all drivers.
        boolean _ = bool("auto-read-only", false);
        OptionReader cache = group("cache");
        boolean unmap = switch (textOrNull("discard")) {
            case null -> inherited.unmap();
            case "unmap", "on" -> true;
            case "ignore", "off" -> false;
            case String other ->
                throw invalid("'%s' is '%s': write unmap or ignore".formatted(whole("discard"), other));
        };
        DetectZeroes detect = choice("detect-zeroes", DetectZeroes.class, inherited.detectZeroes());
        if (detect == DetectZeroes.UNMAP && !unmap) {
            throw invalid("setting detect-zeroes to unmap is not allowed without setting discard operation to unmap");
        }
        return new Common(
                nodeName == null ? "" : nodeName,
                new Inherited(
                        bool("read-only", inherited.readOnly()),
                        cache.bool("direct", inherited.direct()),
                        cache.bool("no-flush", inherited.noFlush()),
                        bool("force-share", inherited.forceShare()),
                        unmap,
                        detect,
                        inherited.aio()));
    }
}
