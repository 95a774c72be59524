package dev.lockstep.control.node;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.ReplicaState;
import dev.lockstep.image.switches.SwitchRecord.Current;
import dev.lockstep.image.switches.SwitchRecord.Start;
import dev.lockstep.image.switches.SwitchStore;
import java.io.IOException;
import java.util.Comparator;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Rewrites the nodes of a start command so that they open each disk's current image.
public final class StartNodes {
    private static final String CHILDREN = "file|image|backing|data-file|target|test|raw|log|children|[0-9]+";

    /// The options that tune a driver, and apply to any image that it opens.
    private static final String TUNING =
            "aio|locking|.*cache.*|lazy-refcounts|.*discard.*|overlap-check|reconnect-delay|open-timeout";

    private final SwitchStore store;
    private final String server;
    private final Map<String, Options> given;
    private final Map<String, Options> nodes = new LinkedHashMap<>();
    private final Map<String, Origin> origins = new LinkedHashMap<>();

    /// The locations of the images that the nodes open.
    private final Set<String> opened = new HashSet<>();

    /// By node name, the locations of the exported images that depend on the node.
    private final Map<String, Set<String>> exportsAbove = new LinkedHashMap<>();

    /// How a start command has found a disk.
    ///
    /// @param followed what it opens instead of the named image, if anything
    /// @param below the origin of the image below a window, unless that is a node of the start command
    public record Origin(
            SwitchStore store,
            NamedImage image,
            Start start,
            @Nullable Current followed,
            @Nullable Origin below) {
        private boolean covers(Origin other) {
            return followed != null && other.followed == null && followed.uses(other.image.place());
        }

        /// Adds the switch and the remedy to a failure to open the disk.
        public IOException explain(IOException e) {
            if (below != null) {
                return below.explain(e);
            }
            return followed == null
                    ? e
                    : image.refusal(
                            "Opening it failed: %s. Make the image available, and pass the".formatted(e.getMessage())
                                    + " secrets and TLS credentials that it needs with --object");
        }
    }

    /// Reads the records of the command's disks: the exported nodes, and those without a parent.
    ///
    /// @param server the address of the server's monitor
    /// @param given the nodes by name
    /// @param exported the names of the nodes that clients use
    /// @param isRead selects the nodes to which the server does not write, even if their options allow that
    public StartNodes(
            SwitchStore store,
            String server,
            Map<String, Options> given,
            Set<String> exported,
            Predicate<String> isRead)
            throws IOException {
        this.store = store;
        this.server = server;
        this.given = given;
        nodes.putAll(given);
        Set<String> children = references();
        given.values().forEach(tree -> opened.add(ImagePlace.locate(tree)));
        for (String name : exported) {
            Set<String> below = new HashSet<>();
            String top = ImagePlace.locate((Options) inline(given, given.getOrDefault(name, Options.EMPTY), below));
            below.forEach(
                    it -> exportsAbove.computeIfAbsent(it, _ -> new HashSet<>()).add(top));
        }
        for (String name : given.keySet().stream()
                .sorted(Comparator.comparing(it -> !exported.contains(it)))
                .toList()) {
            Options tree = Objects.requireNonNull(nodes.get(name));
            if (!children.contains(name) || (exported.contains(name) && !isOn(tree, "read-only"))) {
                nodes.put(name, follow(name, tree, isRead.test(name), exported.contains(name)));
            }
        }
        // The command's nodes for former images may no longer open, and those for current ones would conflict.
        for (String name : List.copyOf(nodes.keySet()).reversed()) {
            Origin own = origins.get(name);
            boolean spare = children.contains(name)
                    || (own != null && origins.values().stream().anyMatch(it -> it.covers(own)));
            if (spare && !exported.contains(name) && !references().contains(name)) {
                nodes.remove(name);
                origins.remove(name);
            }
        }
    }

    /// Returns the name of a node. The inline drive of a device needs none, and is then known by its options.
    public static String name(Options node) {
        return node.find("node-name") instanceof Option.Text(String name) ? name : node.toString();
    }

    /// Returns the options that open a node, or null if it is no longer needed.
    public @Nullable Options options(String name, Options typed) {
        return Objects.equals(given.get(name), nodes.get(name)) ? typed : nodes.get(name);
    }

    /// Returns the origin of the disk that a node opens, or null if it opens none.
    public @Nullable Origin origin(String name) {
        return origins.get(name);
    }

    private Options follow(String name, Options tree, boolean isRead, boolean exported) throws IOException {
        if (origins.containsKey(name)) {
            return tree;
        }
        Options whole = (Options) inline(given, tree, new HashSet<>());
        String location = ImagePlace.locate(whole);
        boolean isFilter = Drivers.isFilter(ImagePlace.text(tree, "driver"));
        boolean readOnly = isRead || isOn(tree, "read-only");
        Origin origin = null;
        if (!isFilter) {
            Start start = new Start(server, ImagePlace.layers(whole));
            NamedImage image = new NamedImage(store, location, start, readOnly);
            Set<String> others = exported ? exportsAbove.getOrDefault(name, Set.of()) : opened;
            if (others.stream().anyMatch(it -> !it.equals(location) && image.leadsTo(it))) {
                // A spare node or a backing image keeps its image if another node opens the disk.
                return tree;
            }
            Current current = image.resolve();
            origin = image.isProtected() ? null : new Origin(store, image, start, current, null);
            if (exported && !readOnly && current == null) {
                ReplicaState.requireOutsidePair(whole);
            }
            Options shared = sharedFile(tree);
            if (origin != null && current != null && !hasMovedWith(whole, current)) {
                origins.put(name, origin);
                opened.add(current.place().given());
                return tuned(
                        withNamedBacking(current.options(), tree),
                        shared == null
                                ? whole
                                : whole.with("file", shared.without("node-name").without("file")));
            }
        }
        Options result = tree;
        String role = tree.find("file") == null ? "image" : "file";
        if (isFilter || !ImagePlace.window(tree).isEmpty()) {
            String child = ImagePlace.text(tree, role);
            if (tree.find(role) instanceof Options below) {
                result = tree.with(role, follow(name, below, readOnly, exported));
            } else if (!location.isEmpty() && nodes.containsKey(child)) {
                nodes.put(child, follow(child, nodes.get(child), readOnly, exported));
            }
        }
        if (origin != null) {
            origins.put(name, new Origin(store, origin.image(), origin.start(), origin.followed(), origins.get(name)));
        }
        return result;
    }

    /// Keeps a node's reference to a backing node that has followed the same switch. Two nodes cannot open that image.
    private Options withNamedBacking(Options current, Options tree) {
        String name = ImagePlace.text(tree, "backing");
        Origin origin = origins.get(name);
        Current below = origin == null ? null : origin.followed();
        return below != null
                        && current.find("backing") instanceof Options backing
                        && ImagePlace.locate(backing).equals(ImagePlace.locate(below.options()))
                ? current.with("backing", name)
                : current;
    }

    /// Returns the `file` of a node if another node refers to it too, as windows do, or else null.
    private @Nullable Options sharedFile(Options tree) {
        return tree.find("file") instanceof Option.Text name
                        && given.values().stream()
                                        .filter(it -> name.equals(it.find("file")))
                                        .count()
                                > 1
                        && inline(given, name, new HashSet<>()) instanceof Options file
                ? file
                : null;
    }

    /// Whether a disk is still a window of a file's current image.
    private boolean hasMovedWith(Options window, Current current) throws IOException {
        return !ImagePlace.window(window).isEmpty()
                && ImagePlace.window(window).equals(ImagePlace.window(current.options()))
                && window.find("file") instanceof Options file
                && current.options().find("file") instanceof Options now
                && new NamedImage(store, ImagePlace.locate(file), Start.NONE, false).leadsTo(ImagePlace.locate(now));
    }

    /// Gives the current image the node names and the tuning options of the named one.
    private static Options tuned(Options current, Options named) {
        Map<String, Option> values = new LinkedHashMap<>(current.values());
        String driver = ImagePlace.text(named, "driver").replace("host_device", "file");
        boolean sameDriver = driver.equals(ImagePlace.text(current, "driver").replace("host_device", "file"));
        named.values().forEach((key, value) -> {
            if (NodeNames.COMMON.contains(key) || (sameDriver && key.matches(TUNING))) {
                values.put(key, value);
            }
        });
        if (current.find("file") instanceof Options file) {
            if (driver.equals("quorum")
                    && driver.equals(ImagePlace.text(file, "driver"))
                    && current.without("file").equals(Options.EMPTY.with("driver", "raw"))) {
                // Commands address the quorum by this node's name.
                return tuned(file, named);
            }
            values.put(
                    "file", tuned(file, named.find("file") instanceof Options old ? old : named.without("node-name")));
        }
        return new Options(values);
    }

    /// Replaces the references to other nodes by their options, and collects their names.
    private static Option inline(Map<String, Options> nodes, Option option, Set<String> seen) {
        if (option instanceof Option.Text(String name) && nodes.containsKey(name) && seen.add(name)) {
            return inline(nodes, nodes.get(name), seen);
        } else if (option instanceof Option.Items(var items)) {
            return new Option.Items(
                    items.stream().map(item -> inline(nodes, item, seen)).toList());
        } else if (option instanceof Options tree) {
            Map<String, Option> values = new LinkedHashMap<>(tree.values());
            values.replaceAll((key, value) -> key.matches(CHILDREN) ? inline(nodes, value, seen) : value);
            return new Options(values);
        }
        return option;
    }

    private Set<String> references() {
        Set<String> seen = new HashSet<>();
        nodes.values().forEach(node -> inline(nodes, node, seen));
        return seen;
    }

    /// Whether a Boolean option is on, as JSON or as text.
    public static boolean isOn(Options tree, String key) {
        return new Option.Bool(true).equals(tree.find(key))
                || ImagePlace.text(tree, key).matches("on|yes|true");
    }
}
