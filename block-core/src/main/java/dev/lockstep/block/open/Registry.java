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
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The available drivers by name, and the parser for file names in images. Immutable.
public final class Registry {
    /// The maximum nesting of node definitions, which bounds the stack use.
    private static final int DEPTH_MAX = 64;

    private final Map<String, Opener> openers;
    private final NamePolicy policy;
    private final UnaryOperator<String> aliases;

    private Registry(Map<String, Opener> openers, NamePolicy policy, UnaryOperator<String> aliases) {
        this.aliases = aliases;
        this.openers = Map.copyOf(openers);
        this.policy = policy;
    }

    /// Returns the drivers of this module that have no further dependencies: files, image formats,
    /// memory devices and basic filters. File names in images are treated as paths.
    public static Registry ofCore() {
        return ofCore(Secrets.NONE);
    }

    /// Returns the drivers of [#ofCore()], with secrets that options may refer to.
    public static Registry ofCore(Secrets secrets) {
        return new Registry(
                CoreOpeners.all(secrets),
                new NamePolicy(ImageName::path, (_, _) -> false, null),
                UnaryOperator.identity());
    }

    /// Returns a copy with a driver added or replaced.
    public Registry with(String driver, Opener opener) {
        Map<String, Opener> more = new TreeMap<>(openers);
        more.put(driver, opener);
        return new Registry(more, policy, aliases);
    }

    /// Returns a copy with another policy for file names in images.
    public Registry with(NamePolicy other) {
        return new Registry(openers, other, aliases);
    }

    /// Returns a registry in which options may refer to an open node by another name.
    ///
    /// @param nodeName maps a reference, such as a device ID, to a node name
    public Registry withNodeAliases(UnaryOperator<String> nodeName) {
        return new Registry(openers, policy, nodeName);
    }

    /// The names of the drivers.
    public Set<String> drivers() {
        return openers.keySet();
    }

    /// Opens a tree and adds its nodes to the graph. On failure nothing stays open.
    ///
    /// A node that has a `file` but no `driver` is an image whose format is probed.
    ///
    /// @throws BlockException with a message that names the invalid option or the failing device
    public Opened open(Graph graph, Options tree, Inherited inherited) throws BlockException {
        return Opened.open(graph, openers.keySet(), plan(tree, inherited));
    }

    Plan plan(Options tree, Inherited inherited) throws BlockException {
        return new Reading(0, List.of(), 0).node(tree, "", inherited);
    }

    /// Validates a tree's options without opening anything.
    public void check(Options tree, Inherited inherited) throws BlockException {
        Plan _ = plan(tree, inherited);
    }

    /// The state of reading one level of a tree.
    final class Reading {
        private final int depth;

        /// The file keys of the images above this one in the chain, for detecting loops.
        private final List<Object> filesAbove;

        private final int imagesAbove;

        private Reading(int depth, List<Object> filesAbove, int imagesAbove) {
            this.depth = depth;
            this.filesAbove = filesAbove;
            this.imagesAbove = imagesAbove;
        }

        NamePolicy policy() {
            return policy;
        }

        Set<String> drivers() {
            return openers.keySet();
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
            if (!common.bool("auto-read-only", false) || common.bool("read-only", inherited.readOnly())) {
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
                    options.copies(),
                    opening);
        }

        /// Returns the plan of a child that the image in `parentFile` names.
        ///
        /// @param name the child's file name, absolute or relative to the current directory
        /// @param more the options that the parent adds
        Plan implied(Role role, String parentFile, String name, String format, Options more, Inherited inherited)
                throws BlockException {
            // The lowest image of a full chain may still have a data file or extents.
            ChainLimit.check(imagesAbove + (role.isData() ? 1 : 2));
            Options tree = completed(named(role, name, format), more);
            List<Object> files = new ArrayList<>(filesAbove);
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
                tree = policy.names().read(name);
            } catch (IllegalArgumentException e) {
                throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
            }
            if (role.isData()) {
                return tree.find("driver") == null ? ImageName.withFormat(tree, "raw") : tree;
            }
            return ImageName.withRecordedFormat(tree, format);
        }

        private static Options completed(Options tree, Options more) {
            Options.Builder completed = new Options.Builder(tree);
            more.values().forEach(completed::put);
            return completed.build();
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
            if (tree.find(tree.find("url") == null ? "filename" : "url") instanceof Option.Text(String name)) {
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

        /// Returns a file's device and inode as a key, or null if the file does not exist.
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
