package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.Redundant;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Operations on all files below an edge of the graph, except those of backing images.
public final class ImageFiles {
    private static final Duration LOOKUP_TIMEOUT = Duration.ofSeconds(2);

    private ImageFiles() {}

    /// Starts writeback of the files. It may block.
    public static void startWriteback(Graph graph, Gate edge) {
        forEach(graph, edge, FileDevice::startWriteback);
    }

    /// Enables the [TruncationGuard] of the files, and returns the action that undoes this. Run it at most once.
    public static Runnable guardLength(Graph graph, Gate edge) {
        List<TruncationGuard> guards = new ArrayList<>();
        forEach(graph, edge, file -> guards.add(file.guard));
        guards.forEach(TruncationGuard::enable);
        return () -> guards.forEach(TruncationGuard::disable);
    }

    /// Measures the files that have a [TruncationGuard]. A later truncation then cannot be mistaken for one that
    /// an earlier write has turned into a hole.
    public static void measure(Graph graph, Gate edge) {
        forEach(graph, edge, FileDevice::measureForGuard);
    }

    /// Returns the absolute names that no longer lead to an image's open files, because those were deleted, renamed or
    /// replaced. It skips backing images, a quorum's children, and files whose drive does not respond.
    public static List<String> lostNames(Graph graph, @Nullable Node node) {
        if (node == null || node.bare() instanceof Redundant) {
            return List.of();
        } else if (node.bare() instanceof FileDevice file && node.driver().matches("file|host_device")) {
            Path name = Path.of(node.filename()).toAbsolutePath();
            boolean isLost = !name.startsWith("/dev/fdset")
                    && FileCalls.testWithin(file, LOOKUP_TIMEOUT, () -> isLost(name, file));
            return isLost ? List.of(name.toString()) : List.of();
        }
        return node.children().entrySet().stream()
                .filter(child -> !child.getKey().equals("backing"))
                .flatMap(child -> lostNames(graph, graph.target(child.getValue())).stream())
                .toList();
    }

    /// Returns a text that changes with the data of an open file, or null if its file system gives no such evidence.
    /// It may block.
    public static @Nullable String version(FileDevice file) {
        Path open = Path.of("/proc/self/fd/" + file.descriptor());
        try {
            return FileCalls.call(() -> FileVersion.changeMark(open, "size,ino"))
                    .orElse(null);
        } catch (IOException _) {
            // It may have been deleted or replaced.
            return null;
        }
    }

    private static boolean isLost(Path name, FileDevice file) {
        try {
            return !Files.isSameFile(name, Path.of("/proc/self/fd/" + file.descriptor()));
        } catch (IOException e) {
            return e instanceof NoSuchFileException missing && name.toString().equals(missing.getFile());
        }
    }

    /// Fails if an image has one of the [#lostNames], so that no later process would find its data.
    public static void requireNames(Graph graph, Node image) throws BlockException {
        List<String> lost = lostNames(graph, image);
        if (!lost.isEmpty()) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    ("%s has been deleted, renamed or replaced since the server opened it. Before the server stops,"
                                    + " rename it back, or save the disk under a new name with `lockstep disk move`")
                            .formatted(lost.getFirst()));
        }
    }

    /// Whether a file has a reader's image lock besides the caller's. qemu-nbd does not lock out writers of its backing
    /// images, so opening the file for writing would succeed.
    ///
    /// @param isOpen whether the caller still has the file open
    public static boolean hasOtherReader(String file, boolean isOpen) {
        try {
            long device = (long) Files.getAttribute(Path.of(file), "unix:dev");
            String lock = " %02x:%02x:%s 100 "
                    .formatted(
                            (device >> 8) & 0xfff,
                            (device & 0xff) | ((device >> 12) & 0xfff00),
                            Files.getAttribute(Path.of(file), "unix:ino"));
            // The list may repeat a line while it changes.
            for (int pass = 0; pass < 2; pass++) {
                if (Files.readAllLines(Path.of("/proc/locks")).stream()
                                .filter(it -> it.contains(lock))
                                .count()
                        < (isOpen ? 2 : 1)) {
                    return false;
                }
            }
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    private static void forEach(Graph graph, Gate edge, Consumer<FileDevice> action) {
        Node node = graph.target(edge);
        if (node == null) {
            return;
        }
        if (node.bare() instanceof FileDevice file) {
            action.accept(file);
        }
        node.children().forEach((role, child) -> {
            if (!role.equals("backing")) {
                forEach(graph, child, action);
            }
        });
    }
}
