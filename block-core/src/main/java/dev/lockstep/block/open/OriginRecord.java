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
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// The versions of the files on web servers that a local image depends on.
///
/// A qcow2 image has them in a header extension from its first opening for writing. Otherwise they are the lines of
/// the file `IMAGE.origin`.
///
/// @hidden
public final class OriginRecord {
    /// The type of the qcow2 header extension. For each file it has the [#digest] of the name and of the fingerprint.
    private static final int EXTENSION = 0x4c534f52;

    private record Entry(long name, long version) {
        static final int BYTES = 16;

        Entry(HttpFile source) {
            this(digest(source.name()), digest(source.fingerprint()));
        }
    }

    /// Whether new versions are added to `IMAGE.origin`.
    private enum Storing {
        NONE,
        REQUIRED
    }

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
    static void verify(Node image, List<HttpFile> sources) throws BlockException {
        if (sources.isEmpty()) {
            return;
        }
        List<Entry> known = entries(image);
        List<HttpFile> added =
                sources.stream().filter(it -> !known.contains(new Entry(it))).toList();
        for (HttpFile source : added) {
            if (known.stream().anyMatch(it -> it.name() == digest(source.name()))) {
                throw changed(source, image.filename());
            }
        }
        boolean isWritten = !image.bare().capabilities().readOnly();
        if (isWritten && !added.isEmpty() && image.bare() instanceof Qcow2Device qcow2) {
            verifyFile(image.filename(), added, Storing.NONE);
            added.forEach(it -> known.add(new Entry(it)));
            ByteBuffer data = ByteBuffer.allocate(Entry.BYTES * known.size());
            known.forEach(it -> data.putLong(it.name()).putLong(it.version()));
            qcow2.storeExtension(new UnknownExtension(EXTENSION, data.flip()));
        } else {
            verifyFile(image.filename(), added, isWritten ? Storing.REQUIRED : Storing.NONE);
        }
    }

    /// Records the sources of a new image file.
    public static void create(String image, List<HttpFile> sources) throws BlockException {
        verifyFile(image, sources, Storing.REQUIRED);
    }

    /// Replaces the record of an image that has a new backing file.
    public static void replace(Node image, List<HttpFile> sources) throws IOException {
        if (image.bare() instanceof Qcow2Device qcow2 && !entries(image).isEmpty()) {
            qcow2.storeExtension(new UnknownExtension(EXTENSION, ByteBuffer.allocate(0)));
        }
        forget(image.filename());
        verify(image, sources);
    }

    private static List<Entry> entries(Node image) {
        List<Entry> entries = new ArrayList<>();
        if (image.bare() instanceof Qcow2Device qcow2) {
            for (UnknownExtension extension : qcow2.header().unknownExtensions()) {
                ByteBuffer data = extension.data().duplicate();
                while (extension.type() == EXTENSION && data.remaining() >= Entry.BYTES) {
                    entries.add(new Entry(data.getLong(), data.getLong()));
                }
            }
        }
        return entries;
    }

    private static long digest(String text) {
        return UUID.nameUUIDFromBytes(text.getBytes(StandardCharsets.UTF_8)).getLeastSignificantBits();
    }

    private static BlockException changed(HttpFile source, String image) {
        return new BlockException(
                Kind.CORRUPT,
                ("%s has changed since %s was based on it. Restore the original file on the server. If the"
                                + " content is the same, accept it with 'lockstep img rebase -u -b URL -F"
                                + " FORMAT %2$s'")
                        .formatted(source.name(), image));
    }

    private static void verifyFile(String image, List<HttpFile> sources, Storing storing) throws BlockException {
        try {
            if (!sources.isEmpty()) {
                FileCalls.run(() -> compareAndStore(image, sources, storing));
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

    /// Deletes `IMAGE.origin` of an image that is new or has a new backing file.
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

    private static void compareAndStore(String image, List<HttpFile> sources, Storing storing) throws IOException {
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
                throw changed(source, image);
            }
        }
        if (storing == Storing.NONE || known.containsAll(lines)) {
            return;
        }
        if (record != null) {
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
