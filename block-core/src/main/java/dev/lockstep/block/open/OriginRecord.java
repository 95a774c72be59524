package dev.lockstep.block.open;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.http.HttpDevice;
import dev.lockstep.block.http.HttpFile;
import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// The file `IMAGE.origin`, with a line for the version of each file on a web server that a local image depends on.
///
/// @hidden
public final class OriginRecord {
    private OriginRecord() {}

    /// Returns the files on web servers at or below a node. It skips local images, which have their own records.
    static List<HttpFile> sources(Graph graph, @Nullable Node node) {
        if (node == null || node.children().isEmpty()) {
            return node != null && node.bare() instanceof HttpDevice device ? List.of(device.file()) : List.of();
        }
        List<HttpFile> found = new ArrayList<>();
        for (Gate edge : node.children().values()) {
            found.addAll(sources(graph, graph.target(edge)));
            // A format's first child is its file.
            if (found.isEmpty() && Formats.isFormat(node.driver())) {
                break;
            }
        }
        return found;
    }

    /// Returns the files on web servers that an image above `node` depends on, provided that their changes show.
    public static List<HttpFile> validatedSources(Graph graph, @Nullable Node node) throws BlockException {
        List<HttpFile> sources = sources(graph, node);
        for (HttpFile source : sources) {
            source.requireValidator();
        }
        return sources;
    }

    /// Fails if a source differs from its recorded version, and durably records the new ones.
    ///
    /// @param image the name of the dependent image's file
    /// @param isWritten whether a record that cannot be stored is an error
    public static void verify(String image, List<HttpFile> sources, boolean isWritten) throws BlockException {
        try {
            if (!sources.isEmpty()) {
                FileCalls.run(() -> compareAndStore(image, sources, isWritten));
            }
        } catch (IOException e) {
            throw e instanceof BlockException known
                    ? known
                    : new BlockException(
                            Kind.IO,
                            "cannot use %s.origin, which identifies the image's template: %s"
                                    .formatted(image, FileErrors.describe(e)),
                            e);
        }
    }

    /// Deletes the record of an image that is new or has a new backing file.
    public static void forget(String image) throws IOException {
        FileCalls.run(() -> {
            Path record = pathOf(image);
            if (record != null) {
                // The time stands in for the record, and a rebase to the same name writes nothing.
                boolean _ =
                        Path.of(image).toFile().setLastModified(Instant.now().toEpochMilli());
                boolean _ = Files.exists(record) && Files.deleteIfExists(record);
            }
        });
    }

    private static @Nullable Path pathOf(String image) throws IOException {
        return Files.isRegularFile(Path.of(image)) ? Path.of(Path.of(image).toRealPath() + ".origin") : null;
    }

    private static void compareAndStore(String image, List<HttpFile> sources, boolean isWritten) throws IOException {
        Path record = pathOf(image);
        List<String> known = record == null || Files.notExists(record)
                ? List.of()
                : TextFile.read(record).text().lines().toList();
        Set<String> lines = new TreeSet<>(known);
        for (HttpFile source : sources) {
            // Without a record, the only evidence is a source that is newer than the image's last write.
            if (lines.add(source.name() + " " + source.fingerprint())
                    && record != null
                    && (known.stream().anyMatch(line -> line.startsWith(source.name() + " "))
                            || source.isNewerThan(
                                    Files.getLastModifiedTime(Path.of(image)).toMillis()))) {
                throw new BlockException(
                        Kind.CORRUPT,
                        ("%s has changed since %s was based on it. Restore the original file on the server. If the"
                                        + " content is the same, accept it with 'lockstep img rebase -u -b URL -F"
                                        + " FORMAT %2$s'")
                                .formatted(source.name(), image));
            }
        }
        if (known.containsAll(lines)) {
            return;
        }
        if (record != null && (isWritten || Files.isWritable(record.resolveSibling(".")))) {
            // Several readers may store the same record at once.
            Path temporary = Path.of(record + "." + ProcessHandle.current().pid());
            AtomicFile.replace(record, temporary, file -> Files.write(file, lines));
        } else {
            LoggerFactory.getLogger(OriginRecord.class)
                    .warn(
                            "a change of {} may go undetected after a restart, because the image above it is not a"
                                    + " file in a writable directory",
                            sources.getFirst().name());
        }
    }
}
