package dev.lockstep.backup;

import dev.lockstep.backup.s3.Bucket;
import dev.lockstep.backup.s3.Payload;
import dev.lockstep.backup.s3.S3Settings;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Where a repository is: a directory, or a prefix in an S3 bucket. [#toString] returns it as the user wrote it.
public final class Location {
    private static final String SCHEME = "s3://";

    /// The empty file that distinguishes the location of a cluster's schedule from an empty repository.
    private static final String SCHEDULE_MARK = "scheduled";

    private final String text;
    private final @Nullable S3Settings settings;

    /// The environment that the settings came from, or null.
    private final @Nullable Map<String, String> variables;

    private Location(String text, @Nullable S3Settings settings, @Nullable Map<String, String> variables) {
        this.variables = variables;
        this.text = text;
        this.settings = settings;
    }

    /// Returns whether a location needs [S3Settings].
    public static boolean isS3(String text) {
        return text.startsWith(SCHEME);
    }

    /// Parses a path or `s3://BUCKET/PREFIX`.
    ///
    /// @param settings ignored for a directory
    public static Location parse(String text, @Nullable S3Settings settings) throws IOException {
        return parse(text, settings, null);
    }

    /// Parses a location whose settings are in the environment. Credentials that expire are read again from there.
    public static Location fromEnvironment(String text, Map<String, String> variables) throws IOException {
        return parse(text, isS3(text) ? S3Settings.fromEnvironment(variables) : null, variables);
    }

    private static Location parse(String text, @Nullable S3Settings settings, @Nullable Map<String, String> variables)
            throws IOException {
        if (!isS3(text)) {
            if (text.isEmpty() || text.contains("\0") || text.matches("(?is)s3:.*|[a-z][a-z0-9+]*://.*")) {
                throw new IOException(
                        "'%s' is not a repository's location; pass a directory or s3://BUCKET/PREFIX".formatted(text));
            }
            return new Location(text, null, null);
        }
        String trimmed = text.replaceFirst("/+$", "");
        if (!trimmed.matches("s3://[a-z0-9][a-z0-9.-]{1,61}[a-z0-9](/(?!\\.\\.?(/|$))[^/\\p{Cntrl}]+)*")) {
            throw new IOException(
                    "the S3 location is invalid; write s3://BUCKET/PREFIX, with the bucket's name in lower case and no empty or relative parts");
        }
        if (settings == null) {
            throw new IOException("cannot open %s: there are no S3 credentials".formatted(text));
        }
        return new Location(trimmed, settings, variables);
    }

    /// Returns a location below this one.
    public Location child(String relativePath) throws IOException {
        return parse(describe(relativePath), settings, variables);
    }

    /// Returns the names of the directories or prefixes directly below this location, sorted.
    public List<String> children() throws IOException {
        if (settings != null) {
            return bucket(settings).list(prefix()).stream()
                    .filter(name -> name.endsWith("/"))
                    .map(name -> name.substring(0, name.length() - 1))
                    .toList();
        }
        try (Stream<Path> all = Files.list(Path.of(text))) {
            return all.filter(Files::isDirectory)
                    .map(file -> file.getFileName().toString())
                    .sorted()
                    .toList();
        } catch (NoSuchFileException _) {
            return List.of();
        }
    }

    /// Returns the repositories here: this one, and those that a cluster keeps below it for its guests and volumes.
    /// One that has lost its manifest is included, so that opening it reports the loss. The result is never empty.
    public List<Location> repositories() throws IOException {
        List<Location> found = new ArrayList<>();
        for (String kind : List.of("guests", "volumes")) {
            for (String name : child(kind).children()) {
                Location below = child(kind + "/" + name);
                if (below.hasRepositoryFiles()) {
                    found.add(below);
                }
            }
        }
        if (found.isEmpty() || hasRepositoryFiles()) {
            found.addFirst(this);
        }
        return found;
    }

    /// Records that a cluster's schedule writes below this location, which must exist.
    public void markScheduled() throws IOException {
        if (isScheduled()) {
            return;
        }
        if (settings == null) {
            Files.write(Path.of(text, SCHEDULE_MARK), new byte[0]);
        } else {
            bucket(settings).overwrite(prefix() + SCHEDULE_MARK, Payload.of(new byte[0]));
        }
    }

    /// Returns whether [#markScheduled] has been called for this location.
    public boolean isScheduled() throws IOException {
        return storage().names().contains(SCHEDULE_MARK);
    }

    /// Returns whether there is a manifest or an image directly at this location.
    public boolean hasRepositoryFiles() throws IOException {
        try {
            return storage().names().stream()
                    .anyMatch(name -> name.equals(Manifest.FILE) || name.matches(Manifest.IMAGE_NAME));
        } catch (NoSuchFileException _) {
            return false;
        }
    }

    /// Returns the path or URL of a file in the repository.
    public String describe(String file) {
        return text.endsWith("/") ? text + file : text + "/" + file;
    }

    Storage storage() throws IOException {
        return settings == null
                ? new DirectoryStorage(Path.of(text), new RepositoryFiles())
                : new S3Storage(
                        bucket(settings), prefix(), new Downloads(variables == null ? null : variables.get("TMPDIR")));
    }

    private Bucket bucket(S3Settings s3) throws IOException {
        return new Bucket(s3, (text + "/").substring(SCHEME.length(), prefixStart() - 1), variables);
    }

    /// Returns the start of the objects' keys, which is empty or ends in a slash.
    private String prefix() {
        return (text + "/").substring(prefixStart());
    }

    private int prefixStart() {
        return (text + "/").indexOf('/', SCHEME.length()) + 1;
    }

    @Override
    public String toString() {
        return text;
    }
}
