package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.file.BriefCalls;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ChainLimit;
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
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The files, devices and exports that the creation of an image must not overwrite: those of its backing chain and of
/// the source of its data. Image locks do not protect them if they are closed, shared or remote. Not thread-safe.
///
/// @hidden
public final class NeededFiles {
    /// Read-only, and shared with a running guest.
    private static final Inherited SHARED = new Inherited(true, false, false, true, false, DetectZeroes.OFF, Aio.AUTO);

    private static final Duration LOOKUP_TIMEOUT = Duration.ofSeconds(2);

    /// For each file, the image that needs it.
    private final Map<String, String> users = new LinkedHashMap<>();

    /// Whether an NBD export is needed, and thus files that only its server knows.
    private boolean hasExport;

    /// Adds every file of an open image and of its backing images.
    public NeededFiles add(Graph graph, Node image) {
        String user = image.filename().isEmpty() ? image.device().description() : image.filename();
        for (String export : exportsOf(graph, image)) {
            addExport().users.putIfAbsent(export, user);
        }
        for (Node file : leavesOf(graph, image)) {
            add(file.filename(), user);
            String identity = identityOf(file);
            if (identity != null) {
                users.putIfAbsent(identity, user);
            }
        }
        return this;
    }

    /// Adds the files behind an NBD export. Any file that a server on this host has open may be one of them.
    public NeededFiles addExport() {
        hasExport = true;
        return this;
    }

    /// Adds a file or a device that the image `user` needs. A loop device and its partitions need their file too.
    public NeededFiles add(String file, String user) {
        users.putIfAbsent(file, user);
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
        try (ContainerFile container = ContainerFile.open(spec, SHARED);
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
            } else if (facts instanceof QcowFacts qcow && qcow.header().externalDataFile() != null) {
                files.add(qcow.header().externalDataFile());
            } else if (facts instanceof OverlayFacts(var header)) {
                files.add(ImageName.relativeTo(container.filename(), header.dataFile()));
            }
            return spec.backing(container.filename(), facts);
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

    /// Returns the URIs of an image's NBD exports.
    private static List<String> exportsOf(Graph graph, Node image) {
        return graph.nodes().stream()
                .filter(node -> node.driver().equals("nbd") && graph.isAbove(image, node))
                .map(node -> node.bare().description())
                .toList();
    }

    private static List<Node> leavesOf(Graph graph, Node image) {
        return graph.nodes().stream()
                .filter(node -> node.children().isEmpty() && !node.filename().isEmpty() && graph.isAbove(image, node))
                .toList();
    }

    /// Fails if the storage of `target`, which is about to be overwritten, is needed.
    public void requireNoneIn(Graph graph, Node target) throws BlockException {
        for (String export : exportsOf(graph, target)) {
            for (Map.Entry<String, String> needed : users.entrySet()) {
                if (needed.getKey().equals(export) || QuorumName.isSameExport(needed.getKey(), export)) {
                    requireNoUser(export, needed.getValue());
                }
            }
        }
        for (Node file : leavesOf(graph, target)) {
            requireUnneeded(file.filename());
            String identity = identityOf(file);
            if (identity != null) {
                requireNoUser(file.filename(), users.get(identity));
            }
        }
    }

    /// Fails if a file that is about to be overwritten is needed.
    public void requireUnneeded(String file) throws BlockException {
        requireNoUser(file, userOf(file));
        if (hasExport && ServedFiles.contains(file)) {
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
                    ("cannot create the image: it would overwrite %s, which holds data of its source or backing"
                                    + " image %s. Choose another name for the image or its data file")
                            .formatted(file, user));
        }
    }

    /// A needed file may be a quorum's child that hangs. An empty target has no data to lose, and does not wait for it.
    private static boolean isSame(String target, String needed) {
        File file = new File(target);
        return target.equals(needed)
                || ((file.isFile() && file.length() == 0)
                        ? BriefCalls.test(List.of(target, needed), LOOKUP_TIMEOUT, () -> isSameFile(target, needed))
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
