package dev.lockstep.block.open;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.Urls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.http.HttpDevice;
import dev.lockstep.block.http.HttpFile;
import dev.lockstep.block.http.HttpFileVersion;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// The versions of the files on web servers that a local image depends on.
///
/// The record has a line for each file. A qcow2 image has it in a header extension from its first opening for writing.
/// Otherwise it is the file `IMAGE.origin`. Opening an image for reading stores nothing.
public final class OriginRecord {
    /// The type of the qcow2 header extension with the lines.
    private static final int LINES = 0x4c534f56;

    /// The type of the extension of earlier releases: for each file, the [#digest] of its name and of its [#text].
    private static final int DIGESTS = 0x4c534f52;

    /// The part of the first cluster that is left to the header, the other extensions and the backing file's name.
    private static final int HEADER_BYTES = 2048;

    private static final Pattern LINE =
            Pattern.compile("(?m)^(\\S+) size=(\\d{1,18}) modified=(-?\\d{1,15}) head=(\\p{XDigit}{8}) etag=(\\S*)$");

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

    /// Fails if a source differs from its recorded version. Durably records the new ones if the image is writable.
    static void verify(Node image, List<HttpFile> sources) throws BlockException {
        if (sources.isEmpty()) {
            return;
        }
        Map<String, HttpFileVersion> versions = read(image);
        boolean needsStoring =
                hasSpace(image, versions) && !extension(image, LINES).hasRemaining();
        for (HttpFile source : sources) {
            HttpFileVersion known = versions.get(source.name());
            check(image, source, known);
            if (known == null || !known.hasValidator()) {
                versions.put(source.name(), source.version());
                needsStoring = true;
            }
        }
        if (needsStoring && !image.bare().capabilities().readOnly()) {
            store(image, versions);
        }
    }

    private static void check(Node image, HttpFile source, @Nullable HttpFileVersion known) throws BlockException {
        HttpFileVersion found = source.version();
        Long digest = digests(image).get(digest(source.name()));
        String differences = known == null ? "" : known.differences(found);
        if (known == null && digest != null) {
            // An earlier release has stored only a digest.
            differences = digest == digest(text(found)) ? "" : "its size, first block, ETag or time differs";
        } else if (differences.isEmpty() && (known == null || !known.hasValidator())) {
            // Without a validator in the record, the only evidence is the image's last write.
            differences = isNewer(found, image.filename()) ? "it is newer than the image's last write" : "";
        }
        if (!differences.isEmpty()) {
            boolean isOther = known != null && !known.withoutValidators().equals(found.withoutValidators());
            throw new BlockException(
                    Kind.CORRUPT,
                    ("%s has changed since %s was based on it: %s. Restore the original file on the server. %s with"
                                    + " `lockstep img rebase -u -b URL -F FORMAT %s`")
                            .formatted(
                                    source.name(),
                                    image.filename(),
                                    differences,
                                    isOther ? "If it has moved, name it" : "If the content is the same, accept it",
                                    ShellWords.quoted(image.filename())));
        }
    }

    private static boolean isNewer(HttpFileVersion source, String image) throws BlockException {
        long millis = source.modifiedSeconds() * 1000;
        return millis <= Instant.now().toEpochMilli()
                && onFiles(
                        image,
                        () -> pathOf(image) != null
                                && Files.getLastModifiedTime(Path.of(image)).toMillis() < millis);
    }

    /// Records the sources of a new image file.
    public static void create(String image, List<HttpFile> sources) throws BlockException {
        storeFile(image, versions(sources));
    }

    /// Replaces the record of an image that has a new backing file.
    public static void replace(Node image, List<HttpFile> sources) throws IOException {
        replace(image, versions(sources));
    }

    /// Updates the record of an image whose backing file has been given another name without being opened.
    ///
    /// - A name without a URL ends the record.
    /// - A new signature or login for the same file keeps the record.
    /// - A moved file, or one whose name is given again, keeps its size and first block.
    public static void rename(Node image, ImageName.Reader names, String newName) throws IOException {
        Node.Reference old = image.reference("backing");
        String oldName = old == null ? "" : old.name();
        String from = fileIn(names, oldName);
        String to = fileIn(names, newName);
        if (from.isEmpty() || to.isEmpty()) {
            replace(image, Map.of());
        } else if (!from.equals(to) || oldName.equals(newName)) {
            Map<String, HttpFileVersion> versions = read(image);
            versions.replaceAll((_, version) -> version.withoutValidators());
            HttpFileVersion moved = versions.remove(from);
            versions.compute(to, (_, _) -> moved);
            replace(image, versions);
        }
    }

    /// Returns the recorded form of the first URL in an image's name, or an empty text.
    private static String fileIn(ImageName.Reader names, String name) {
        List<String> urls = NamePolicy.urlsIn(names, new Option.Text(name));
        try {
            return urls.isEmpty() ? "" : Urls.name(Urls.parse(urls.getFirst()));
        } catch (BlockException _) {
            // The record stays with a mistyped URL until that is corrected.
            return "invalid";
        }
    }

    private static void replace(Node image, Map<String, HttpFileVersion> versions) throws IOException {
        for (int type : List.of(DIGESTS, LINES)) {
            if (image.bare() instanceof Qcow2Device qcow2
                    && extension(image, type).hasRemaining()) {
                qcow2.storeExtension(new UnknownExtension(type, ByteBuffer.allocate(0)));
            }
        }
        forget(image.filename());
        store(image, versions);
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

    /// Lets `IMAGE.origin` follow an image that has been renamed.
    public static void move(Path from, Path to) throws IOException {
        if (Files.exists(Path.of(from + ".origin"))) {
            Files.move(Path.of(from + ".origin"), Path.of(to + ".origin"));
        }
    }

    /// Returns the recorded versions by name. The header overrules `IMAGE.origin`, which may be another image's.
    private static Map<String, HttpFileVersion> read(Node image) throws BlockException {
        if (extension(image, LINES).hasRemaining()) {
            return parse(StandardCharsets.UTF_8.decode(extension(image, LINES)).toString());
        }
        Map<Long, Long> digests = digests(image);
        Map<String, HttpFileVersion> versions = parse(onFiles(image.filename(), () -> {
            Path record = pathOf(image.filename());
            return record == null || (digests.isEmpty() ? Files.notExists(record) : !Files.isReadable(record))
                    ? ""
                    : TextFile.read(record).text();
        }));
        versions.entrySet().removeIf(it -> {
            long digest = digest(text(it.getValue()));
            return digests.getOrDefault(digest(it.getKey()), digest) != digest;
        });
        return versions;
    }

    private static void store(Node image, Map<String, HttpFileVersion> versions) throws BlockException {
        if (!versions.isEmpty() && hasSpace(image, versions)) {
            var extension = new UnknownExtension(LINES, StandardCharsets.UTF_8.encode(lines(versions)));
            ((Qcow2Device) image.bare()).storeExtension(extension);
        } else {
            storeFile(image.filename(), versions);
        }
    }

    private static boolean hasSpace(Node image, Map<String, HttpFileVersion> versions) {
        return image.bare() instanceof Qcow2Device qcow2
                && lines(versions).length() <= qcow2.clusterBytes() - HEADER_BYTES;
    }

    private static void storeFile(String image, Map<String, HttpFileVersion> versions) throws BlockException {
        Path record = versions.isEmpty() ? null : onFiles(image, () -> pathOf(image));
        if (record != null) {
            onFiles(image, () -> {
                AtomicFile.replace(
                        record,
                        it -> Files.writeString(SideFiles.createIfMissing(it, Path.of(image)), lines(versions)));
                return null;
            });
        } else if (!versions.isEmpty()) {
            LoggerFactory.getLogger(OriginRecord.class)
                    .warn(
                            "a change of {} may go undetected, because the image above it is not a file",
                            versions.keySet());
        }
    }

    private static <T extends @Nullable Object> T onFiles(String image, IoCall<T, IOException> call)
            throws BlockException {
        try {
            return FileCalls.call(call);
        } catch (IOException e) {
            throw new BlockException(
                    Kind.IO,
                    "cannot use %s.origin, which identifies the image's template: %s"
                            .formatted(image, FileErrors.describe(e)),
                    e);
        }
    }

    private static @Nullable Path pathOf(String image) throws IOException {
        return Files.isRegularFile(Path.of(image)) ? Path.of(Path.of(image).toRealPath() + ".origin") : null;
    }

    private static ByteBuffer extension(Node image, int type) {
        List<UnknownExtension> all =
                image.bare() instanceof Qcow2Device qcow2 ? qcow2.header().unknownExtensions() : List.of();
        return all.stream()
                .filter(it -> it.type() == type)
                .map(it -> it.data().duplicate())
                .findFirst()
                .orElse(ByteBuffer.allocate(0));
    }

    private static Map<Long, Long> digests(Node image) {
        Map<Long, Long> digests = new HashMap<>();
        for (ByteBuffer data = extension(image, DIGESTS); data.remaining() >= 2 * Long.BYTES; ) {
            digests.put(data.getLong(), data.getLong());
        }
        return digests;
    }

    private static long digest(String text) {
        return UUID.nameUUIDFromBytes(text.getBytes(StandardCharsets.UTF_8)).getLeastSignificantBits();
    }

    private static Map<String, HttpFileVersion> versions(List<HttpFile> sources) {
        Map<String, HttpFileVersion> versions = new TreeMap<>();
        sources.forEach(source -> versions.put(source.name(), source.version()));
        return versions;
    }

    private static Map<String, HttpFileVersion> parse(String lines) {
        Map<String, HttpFileVersion> versions = new TreeMap<>();
        for (Matcher line = LINE.matcher(lines); line.find(); ) {
            long size = Long.parseLong(line.group(2));
            long head = Long.parseLong(line.group(4), 16);
            versions.put(line.group(1), new HttpFileVersion(size, Long.parseLong(line.group(3)), head, line.group(5)));
        }
        return versions;
    }

    private static String lines(Map<String, HttpFileVersion> versions) {
        StringBuilder lines = new StringBuilder();
        versions.forEach((name, version) -> lines.append(name + " " + text(version) + "\n"));
        return lines.toString();
    }

    private static String text(HttpFileVersion version) {
        return "size=%s modified=%s head=%08x etag=%s"
                .formatted(version.size(), version.modifiedSeconds(), version.head(), version.etag());
    }
}
