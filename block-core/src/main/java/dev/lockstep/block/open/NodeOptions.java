package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Permissions;
import dev.lockstep.block.open.ImpliedEdge.Role;
import dev.lockstep.block.open.Inherited.DetectZeroes;
import java.util.ArrayList;
import java.util.List;

/// The options of one node, as its driver takes them.
public final class NodeOptions extends OptionReader {
    private final String driver;
    private final Common common;
    private final Registry.Reading reading;
    private final List<Edge> edges = new ArrayList<>();
    private final List<ImpliedEdge> implied = new ArrayList<>();

    /// What every device has.
    ///
    /// @param nodeName empty if none was given
    /// @param inheritable what it does, and its children unless they are told otherwise
    public record Common(String nodeName, Inherited inheritable) {
        /// Whether nothing may be written.
        public boolean readOnly() {
            return inheritable.readOnly();
        }

        /// How files are cached. A file that is opened past the cache is flushed although
        /// `no-flush` is asked for.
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

    /// What every device has.
    public Common common() {
        return common;
    }

    /// A child that has to be there, for a filter: it is written to if the filter is.
    public Edge child(String key) throws BlockException {
        return child(key, Sharing.AS_USERS);
    }

    /// The same for a filter that insists on more than it does.
    public Edge child(String key, Permissions permissions) throws BlockException {
        Edge edge = child(key);
        edge.insistOn(permissions);
        return edge;
    }

    /// The same for a filter that has to see every write: while somebody writes through it, nobody
    /// may write to the child beside it.
    public Edge watched(String key) throws BlockException {
        return child(key, Sharing.EVERY_WRITE);
    }

    /// A required child that only this filter may write to, from the time that it is opened. See
    /// [Sharing#PERMANENT].
    public Edge guarded(String key) throws BlockException {
        return child(key, Sharing.PERMANENT);
    }

    /// A child that has to be there, and that others write to while it is only read from here.
    public Edge observed(String key) throws BlockException {
        Edge edge = child(key);
        edge.onlyRead();
        return edge;
    }

    /// A child of a filter that has the two images below its child written to as well. So they
    /// are opened for that, unless their options say otherwise.
    public Edge childAboveWritten(String key) throws BlockException {
        Option found = required(key);
        return edge(
                found instanceof Options tree ? withWritten(tree, 2) : found,
                key,
                common.inheritable().forChild(),
                Sharing.AS_USERS);
    }

    /// What is open already, or explicitly absent, is left as it is.
    private static Options withWritten(Options tree, int depth) {
        String key = Role.BACKING.key();
        Option backing = tree.values().getOrDefault(key, Options.EMPTY);
        if (depth == 0 || !(backing instanceof Options below)) {
            return tree;
        }
        Options written = below.find("read-only") == null ? below.with("read-only", "off") : below;
        return tree.with(key, withWritten(written, depth - 1));
    }

    /// A child that has to be there, for a format: nobody else may write to it.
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

    /// The image that is read where the device has nothing, unless the options have none:
    /// `backing`. No text and null say that there is none, whatever the device's image says. A tree
    /// without `driver` and `file` adds to what the image says.
    public ImpliedEdge backing() throws BlockException {
        return implied(Role.BACKING, common.inheritable().forChild().withReadOnly(true));
    }

    /// Where the device keeps its guest's data apart from itself, if it does: `data-file`.
    public ImpliedEdge dataFile() throws BlockException {
        return implied(Role.DATA, common.inheritable().forChild());
    }

    /// The same for a device whose names are relative to the folder that it is in itself.
    public ImpliedEdge dataFileBeside() throws BlockException {
        return implied(Role.DATA_BESIDE, common.inheritable().forChild());
    }

    /// The other files of an image that lies in several: `extents`.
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

    /// A list of children, as `children.0.driver=...` or as a list of nodes. They are written to if
    /// the node is, and nobody else may write to them.
    ///
    /// @param repairs whether they are written to even if nobody writes to the node itself
    public List<Edge> children(String key, boolean repairs) throws BlockException {
        Inherited inherited = common.inheritable().forChild();
        List<Edge> made = new ArrayList<>();
        for (Option one : items(key, "devices")) {
            made.add(edge(
                    one,
                    key + "." + made.size(),
                    repairs ? inherited.withReadOnly(false) : inherited,
                    repairs ? Sharing.NOBODY : Sharing.USERS_ALONE));
        }
        return made;
    }

    /// The children that the driver asked for.
    List<Edge> edges() {
        return List.copyOf(edges);
    }

    /// The children that the driver may ask for later.
    List<ImpliedEdge> implied() {
        return List.copyOf(implied);
    }

    private Edge edge(Option value, String role, Inherited inherited, Sharing sharing) throws BlockException {
        String path = whole(role);
        Edge.Target target = switch (value) {
            case Option.Text(String name) -> reading.reference(name, role, path + ".", inherited);
            case Options options -> new Edge.Described(reading.node(options, path + ".", inherited));
            default -> throw invalid("'%s' must be a node definition or a node name".formatted(path));
        };
        Edge edge = new Edge(role, target, new Access(inherited.readOnly(), sharing));
        edges.add(edge);
        return edge;
    }

    private Common readCommon(Inherited inherited) throws BlockException {
        String nodeName = textOrNull("node-name");
        // The registry implements this option for all drivers.
        boolean _ = truth("auto-read-only", false);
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
                        truth("read-only", inherited.readOnly()),
                        cache.truth("direct", inherited.direct()),
                        cache.truth("no-flush", inherited.noFlush()),
                        truth("force-share", inherited.forceShare()),
                        unmap,
                        detect,
                        inherited.aio()));
    }

    /// Reads a list of children that the driver does not repair.
    ///
    /// @deprecated use [#children(String, boolean)]
    @Deprecated
    @SuppressWarnings("InlineMeSuggester")
    public List<Edge> children(String key) throws BlockException {
        return children(key, false);
    }
}
