package dev.lockstep.image;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.ExportClient;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The files, devices and exports that the creation of an image must not overwrite: those of its backing chain and of
/// the source of its data. Image locks do not protect them if they are closed, shared or remote. Not thread-safe.
public final class NeededFiles {
    /// Read-only, and shared with a running guest.
    static final Inherited SHARED = new Inherited(true, false, false, true, false, DetectZeroes.OFF, Aio.AUTO);

    private static final Duration LOOKUP_TIMEOUT = Duration.ofSeconds(2);

    /// For each file, the image that needs it.
    private final Map<String, String> users = new LinkedHashMap<>();

    /// For each NBD export, the image that needs it.
    private final Map<BlockDevice, String> exports = new LinkedHashMap<>();

    /// The names of the files and servers that hold the data, the top image first.
    private final Set<String> sources = new LinkedHashSet<>();

    /// Adds every file of an open image and of its backing images.
    public NeededFiles add(Graph graph, Node image) {
        String user = image.filename().isEmpty() ? image.device().description() : image.filename();
        graph.nodes().stream().filter(graph.below(image)::contains).forEach(it -> add(it.bare(), user));
        storageOf(graph, image, true).forEach(it -> sources.add(it.filename()));
        for (Node file : leavesOf(graph, image)) {
            add(file.filename(), user);
            String identity = identityOf(file);
            if (identity != null) {
                users.putIfAbsent(identity, user);
            }
        }
        return this;
    }

    /// Adds a device if it is an open export. Any file that a server has open may lie behind it.
    public NeededFiles add(BlockDevice device, String user) {
        if (exportOf(device) != null) {
            exports.putIfAbsent(device, user);
        }
        return this;
    }

    /// Adds a file or a device that the image `user` needs. A loop device and its partitions need their file too.
    public NeededFiles add(String file, String user) {
        users.putIfAbsent(file, user);
        sources.add(file);
        if (file.startsWith("/dev/") && !file.startsWith("/dev/shm/")) {
            try {
                Path device = Path.of("/sys/class/block")
                        .resolve(Path.of(file).toRealPath().getFileName());
                Path whole = Files.exists(device.resolve("partition")) ? device.resolve("..") : device;
                users.putIfAbsent(
                        Files.readString(whole.resolve("loop/backing_file")).strip(), user);
            } catch (IOException _) {
                // It is not a loop device.
            }
        }
        return this;
    }

    /// Returns the files whose access rights a new image gets. There are none if the top image is not local.
    public List<Path> sources() {
        return sources.stream()
                .takeWhile(it -> !it.isEmpty() && !ImageName.hasProtocol(it))
                .map(Path::of)
                .toList();
    }

    /// Adds a backing image that need not exist yet, and the files that the headers of its chain name. This needs
    /// neither a key nor a complete chain, and connects to no server.
    public void addUnchecked(ImageSpec backing) {
        Set<String> files = new HashSet<>();
        try {
            ImageSpec image = backing;
            for (int depth = 1; image != null && files.add(image.text()) && isLocal(image.tree()); depth++) {
                ChainLimit.check(depth);
                image = collectFiles(image, files);
            }
        } catch (IOException | IllegalArgumentException _) {
            // The caller has not asked for a valid backing image.
        }
        files.forEach(file -> users.putIfAbsent(file, backing.text()));
    }

    /// Adds the files of one image to `files`, and returns its backing image or null.
    private static @Nullable ImageSpec collectFiles(ImageSpec spec, Set<String> files) throws BlockException {
        try (ContainerFile container = ContainerFile.open(spec, SHARED, FormatGuess::likely);
                HeldImage image = new HeldImage(spec, container, SHARED)) {
            leavesOf(container.graph(), container.opened().root()).forEach(file -> files.add(file.filename()));
            FormatFacts facts;
            try {
                facts = image.readFacts();
            } finally {
                files.addAll(image.extentNames());
            }
            if (spec.tree().find("data-file.filename") instanceof Option.Text(String data)) {
                files.add(data);
            } else {
                files.addAll(image.dataNames(facts));
            }
            return spec.backing(container.filename(), facts, _ -> {});
        }
    }

    private static boolean isLocal(Options tree) throws BlockException {
        if (tree.find("file") instanceof Options file) {
            return isLocal(file);
        }
        if (QuorumTree.is(tree)) {
            for (Options child : new QuorumTree(tree).children()) {
                if (!isLocal(child)) {
                    return false;
                }
            }
            return true;
        }
        return tree.find("driver") instanceof Option.Text(String driver)
                && (driver.equals("file") || driver.equals("host_device"));
    }

    private static @Nullable String identityOf(Node file) {
        return file.bare() instanceof LibraryDevice device ? device.identity() : null;
    }

    private static @Nullable ExportIdentity exportOf(BlockDevice device) {
        return device instanceof ExportClient remote ? remote.exportIdentity() : null;
    }

    /// Returns the NBD exports that writing an image overwrites.
    public static List<ExportIdentity> exportsOf(Graph graph, Node image) {
        return storageOf(graph, image, false)
                .flatMap(it -> Stream.ofNullable(exportOf(it.bare())))
                .toList();
    }

    /// Returns the leaves that writing an image overwrites. That excludes its backing images.
    ///
    /// @param withParts whether to include storage of which a raw node selects only a part
    private static Stream<Node> storageOf(Graph graph, Node image, boolean withParts) {
        return image.children().isEmpty()
                ? Stream.of(image).filter(it -> !it.driver().matches("null-.*|memory"))
                : image.children().entrySet().stream()
                        .filter(it -> !it.getKey().equals("backing"))
                        .filter(it -> withParts
                                || !image.driver().equals("raw")
                                || image.device().size() >= it.getValue().size())
                        .flatMap(it -> Stream.ofNullable(graph.target(it.getValue())))
                        .flatMap(it -> storageOf(graph, it, withParts));
    }

    private static List<Node> leavesOf(Graph graph, Node image) {
        return graph.nodes().stream()
                .filter(graph.below(image)::contains)
                .filter(node -> node.children().isEmpty() && !node.filename().isEmpty())
                .toList();
    }

    /// Fails if the storage of `target`, which is about to be overwritten, is needed. Changes nothing.
    public void requireNoneIn(Graph graph, Node target) throws BlockException {
        requireNoneIn(graph, target, true);
    }

    /// Fails if the storage of an open target is needed.
    ///
    /// @param withParts false if the target may be a part of a needed file or export, such as another partition
    public void requireNoneIn(Graph graph, Node target, boolean withParts) throws BlockException {
        for (Node leaf : storageOf(graph, target, withParts).toList()) {
            if (exportOf(leaf.bare()) != null) {
                requireUnneeded(leaf.bare());
            } else if (!leaf.filename().isEmpty()) {
                requireUnneeded(leaf.filename());
                String identity = identityOf(leaf);
                requireNoUser(leaf.filename(), identity == null ? null : users.get(identity));
            }
        }
    }

    /// Fails if a device that is about to be overwritten is a needed export.
    public void requireUnneeded(BlockDevice target) throws BlockException {
        ExportIdentity export = exportOf(target);
        for (Map.Entry<BlockDevice, String> needed : exports.entrySet()) {
            if (export != null && (export.isSame(exportOf(needed.getKey())) || isSameImage(target, needed.getKey()))) {
                requireNoUser(target.description(), needed.getValue());
            }
        }
    }

    /// Whether a Lockstep server reports one image for two exports. A server that does not reply proves nothing.
    private static boolean isSameImage(BlockDevice target, BlockDevice needed) {
        return FileCalls.testWithin(List.of(target, needed), LOOKUP_TIMEOUT, () -> {
            String handle = handleOf(target);
            return !handle.isEmpty() && handle.equals(handleOf(needed));
        });
    }

    private static String handleOf(BlockDevice export) {
        try {
            ImageSite site = export instanceof ImageSite.Provider remote ? remote.site() : null;
            return site == null ? "" : site.inspect(false).handle();
        } catch (IOException _) {
            return "";
        }
    }

    /// Fails if a file that is about to be overwritten is needed.
    public void requireUnneeded(String file) throws BlockException {
        requireNoUser(file, userOf(file));
        BaseRule.check(Options.EMPTY.with("filename", file), List.of());
        if (!exports.isEmpty() && ServedFiles.contains(file)) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot overwrite %s: a server has it open, so it may hold data of the NBD export that is the"
                                    + " source or backing image. Choose another name, or stop that server")
                            .formatted(file));
        }
    }

    private static void requireNoUser(String file, @Nullable String user) throws BlockException {
        if (user != null) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot write the image: it would overwrite %s, which holds data of its source or backing"
                                    + " image %s. Choose another name for the image or its data file")
                            .formatted(file, user));
        }
    }

    /// A needed file may be a quorum's child that hangs. An empty target has no data to lose, and does not wait for it.
    private static boolean isSame(String target, String needed) {
        File file = new File(target);
        return target.equals(needed)
                || ((file.isFile() && file.length() == 0)
                        ? FileCalls.testWithin(
                                List.of(target, needed), LOOKUP_TIMEOUT, () -> isSameFile(target, needed))
                        : isSameFile(target, needed));
    }

    /// Returns an image that needs a file, or null.
    public @Nullable String userOf(String file) {
        return users.keySet().stream()
                .filter(it -> isSame(file, it))
                .map(users::get)
                .findFirst()
                .orElse(null);
    }

    /// Whether two names are equal, or lead to one file.
    public static boolean isSameFile(String one, String other) {
        try {
            return FileCalls.call(() -> Files.isSameFile(Path.of(one), Path.of(other)));
        } catch (IOException | InvalidPathException _) {
            return false;
        }
    }
}
