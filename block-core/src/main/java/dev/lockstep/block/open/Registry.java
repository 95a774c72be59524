package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.HeldFile;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.ImpliedEdge.Role;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The drivers that a process has, by name, and how it reads the names of images. Immutable.
public final class Registry {
    /// Far more than any sensible graph is deep, and little enough stack.
    private static final int DEPTH_MAX = 64;

    private final Map<String, Opener> openers;
    private final ImageName.Reader names;

    private final UnaryOperator<String> aliases;

    private Registry(Map<String, Opener> openers, ImageName.Reader names, UnaryOperator<String> aliases) {
        this.aliases = aliases;
        this.openers = Map.copyOf(openers);
        this.names = names;
    }

    /// The drivers of this module that need nothing from elsewhere: files, the formats of images,
    /// and what is in memory or above other devices. A name in an image is a path.
    public static Registry ofCore() {
        return ofCore(Secrets.NONE);
    }

    /// The same with passwords that options may name.
    public static Registry ofCore(Secrets secrets) {
        return new Registry(CoreOpeners.all(secrets), ImageName::path, UnaryOperator.identity());
    }

    /// The same with one more driver, or another one in its place.
    public Registry with(String driver, Opener opener) {
        Map<String, Opener> more = new TreeMap<>(openers);
        more.put(driver, opener);
        return new Registry(more, names, aliases);
    }

    /// The same with another way of reading the names that are in images.
    public Registry with(ImageName.Reader reader) {
        return new Registry(openers, reader, aliases);
    }

    /// Returns a registry in which options may refer to an open node by another name.
    ///
    /// @param nodeName maps a reference, such as a device ID, to a node name
    public Registry withNodeAliases(UnaryOperator<String> nodeName) {
        return new Registry(openers, names, nodeName);
    }

    /// The names of the drivers.
    public Set<String> drivers() {
        return openers.keySet();
    }

    /// Opens a tree, and adds its devices to the graph. If it fails, nothing of it is left open.
    ///
    /// A node without a `driver` but with a `file` is an image whose format is found by looking.
    ///
    /// @throws BlockException with one sentence that names what is wrong: an option by its dotted
    ///     key, or a device
    public Opened open(Graph graph, Options tree, Inherited inherited) throws BlockException {
        Plan plan = new Reading(0, Set.of(), 0).node(tree, "", inherited);
        return Opened.open(graph, openers.keySet(), plan);
    }

    /// A walk down a tree that is being read.
    final class Reading {
        private final int depth;

        /// What identifies the files of the images that led here by naming each other.
        private final Set<Object> filesAbove;

        private final int imagesAbove;

        private Reading(int depth, Set<Object> filesAbove, int imagesAbove) {
            this.depth = depth;
            this.filesAbove = filesAbove;
            this.imagesAbove = imagesAbove;
        }

        /// Resolves a child that is given as text: an open node, or a file name with a protocol.
        Edge.Target reference(String name, String role, String prefix, Inherited inherited) throws BlockException {
            return ImageName.hasProtocol(name)
                    ? new Edge.Described(node(
                            named(ImageName.isImageRole(role) ? Role.BACKING : Role.DATA, name, ""), prefix, inherited))
                    : new Edge.Named(aliases.apply(name));
        }

        Plan node(Options tree, String prefix, Inherited inherited) throws BlockException {
            Plan plan = node(tree, tree, prefix, inherited);
            OptionReader common = new OptionReader("the node", prefix, tree);
            if (!common.truth("auto-read-only", false) || common.truth("read-only", inherited.readOnly())) {
                return plan;
            }
            return new Plan.OrReadOnly(plan, () -> node(tree.with("read-only", "on"), tree, prefix, inherited));
        }

        /// @param recorded the options with which the node is reopened
        private Plan node(Options tree, Options recorded, String prefix, Inherited inherited) throws BlockException {
            if (depth == DEPTH_MAX) {
                throw new BlockException(Kind.INVALID, "the nodes are nested more than %d deep".formatted(DEPTH_MAX));
            }
            Reading below = new Reading(depth + 1, filesAbove, imagesAbove);
            if (tree.find("driver") == null && tree.find("file") != null) {
                NodeOptions options = new NodeOptions(tree, prefix, "raw", inherited, below);
                Edge file = options.child("file");
                return new Plan.Guessed(
                        inherited.completed(recorded),
                        filename(tree, List.of(file)),
                        options.common().readOnly(),
                        file,
                        (driver, node) -> node(tree.with("driver", driver).with("file", node), prefix, inherited));
            }
            String driver = driver(tree, prefix);
            NodeOptions options = new NodeOptions(tree, prefix, driver, inherited, below);
            Opener.Opening opening = opener(driver).read(options);
            options.finish();
            return new Plan.Known(
                    inherited.completed(recorded),
                    options.common().nodeName(),
                    driver,
                    filename(tree, options.edges()),
                    options.common(),
                    options.edges(),
                    options.implied(),
                    opening);
        }

        /// Reads what the image in `parentFile` says about a child.
        ///
        /// @param name as it is to be understood in the current folder
        /// @param more what the options of the parent add
        Plan implied(Role role, String parentFile, String name, String format, Options more, Inherited inherited)
                throws BlockException {
            // The lowest image of a full chain may still have a data file or extents.
            ChainLimit.check(imagesAbove + (role.isData() ? 1 : 2));
            Options tree = completed(named(role, name, format), more);
            Set<Object> files = new HashSet<>(filesAbove);
            Object parent = fileKey(parentFile);
            if (parent != null) {
                files.add(parent);
            }
            // Nodes nested in a json: name use stack as well.
            int images = imagesAbove + (imagesAbove == 0 ? 1 : depth);
            Plan plan = new Reading(0, files, images).node(tree, role.key() + ".", inherited);
            Object child = fileKey(plan.filename());
            if (child != null && files.contains(child)) {
                throw new BlockException(
                        Kind.INVALID, "the backing chain has a loop: %s occurs in it twice".formatted(plan.filename()));
            }
            return plan;
        }

        private Options named(Role role, String name, String format) throws BlockException {
            Options tree;
            try {
                tree = names.read(name);
            } catch (IllegalArgumentException e) {
                throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
            }
            if (tree.find("driver") != null) {
                return tree;
            }
            String known = role.isData() ? "raw" : format;
            return known.isEmpty() ? tree : ImageName.withFormat(tree, known);
        }

        private static Options completed(Options tree, Options more) {
            Options completed = tree;
            for (Map.Entry<String, Option> each : more.values().entrySet()) {
                completed = completed.with(each.getKey(), each.getValue());
            }
            return completed;
        }

        private Opener opener(String driver) throws BlockException {
            Opener opener = openers.get(driver);
            if (opener == null) {
                throw new BlockException(
                        Kind.INVALID,
                        "unknown driver '%s'; the available drivers are %s"
                                .formatted(
                                        driver,
                                        String.join(
                                                ", ",
                                                openers.keySet().stream()
                                                        .sorted()
                                                        .toList())));
            }
            return opener;
        }

        private static String filename(Options tree, List<Edge> edges) {
            if (tree.find("filename") instanceof Option.Text(String name)) {
                return name;
            }
            return edges.stream()
                    .filter(Edge::isPrimary)
                    .map(Edge::target)
                    .map(target -> target instanceof Edge.Described(Plan plan) ? plan : null)
                    .map(plan -> plan == null ? "" : plan.filename())
                    .findFirst()
                    .orElse("");
        }

        /// What a file is known by whatever its name, or null if there is no such file.
        private static @Nullable Object fileKey(String name) {
            try {
                return name.isEmpty()
                        ? null
                        : Files.readAttributes(HeldFile.path(name), BasicFileAttributes.class)
                                .fileKey();
            } catch (IOException | InvalidPathException _) {
                return null;
            }
        }

        private static String driver(Options tree, String prefix) throws BlockException {
            if (tree.find("driver") instanceof Option.Text(String driver)) {
                return driver;
            }
            throw new BlockException(Kind.INVALID, "'%sdriver' is missing".formatted(prefix));
        }
    }
}
