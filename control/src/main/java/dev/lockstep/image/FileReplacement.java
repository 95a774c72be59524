package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.OriginRecord;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Gives a regular file's name to a copy only when that is complete. The copy is written to `.NAME.partial` beside it.
///
/// An old file stays open under its image lock until [#close]. That excludes servers and other replacements. For a new
/// name, the temporary file's own image lock excludes other copies. The calls block.
public final class FileReplacement implements AutoCloseable {
    /// The option that overwrites a file without a temporary one.
    public static final String IN_PLACE = "--in-place";

    private final NewFile file;
    private final Path path;

    /// Null if the file does not exist.
    private final @Nullable OpenImage old;

    /// From then on the lock no longer covers the name, so the temporary file may be another command's.
    private volatile boolean isRenamed;

    private FileReplacement(NewFile file, Path path, @Nullable OpenImage old) {
        this.file = file;
        this.path = path;
        this.old = old;
    }

    /// Creates the temporary file for a missing file, or for one whose replacement is forced.
    ///
    /// @param hasBacking whether the new image names a backing file
    /// @return null if the file is written directly, and [NewFile#create] decides whether to overwrite it
    public static @Nullable FileReplacement begin(NewFile file, NewImage image, boolean hasBacking, NeededFiles needed)
            throws IOException {
        Path path = file.path();
        if (path != null && Files.notExists(path)) {
            FileReplacement creation = new FileReplacement(file, path, null);
            return creation.beginNew(image, hasBacking, needed) ? creation : null;
        }
        if (!file.check().isForced() || path == null || !isReplaceable(path)) {
            return null;
        }
        OpenImage old = file.open();
        FileReplacement replacement = new FileReplacement(file, path, old);
        boolean done = false;
        try {
            Gate content = old.connect(true);
            if (BlankCheck.isBlank(content, /* needsProof= */ true)) {
                return null;
            }
            boolean _ = file.admit(old, content, needed);
            replacement.requireRenamable(image, hasBacking);
            replacement.createTemporary();
            done = true;
            return replacement;
        } finally {
            if (!done) {
                replacement.close();
            }
        }
    }

    /// Returns false if there can be no temporary file. The direct creation then succeeds, or reports the cause.
    private boolean beginNew(NewImage image, boolean hasBacking, NeededFiles needed) throws IOException {
        if (Files.exists(temporaryOf(path))) {
            // This fails unless its command has been killed.
            try (OpenImage _ = temporary().open()) {
                deleteTemporary(file);
            }
        }
        try {
            requireRenamable(image, hasBacking);
            NewFile.createEmpty(temporaryOf(path), needed);
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Deletes the temporary file that a killed command may have left. The caller holds the file's image lock.
    public static void deleteTemporary(NewFile file) throws IOException {
        Path path = file.path();
        boolean _ = path != null && temporaryOf(path).toFile().delete();
    }

    private static Path temporaryOf(Path file) {
        return file.resolveSibling("." + file.getFileName() + ".partial");
    }

    /// Whether a path is that of a temporary file.
    static boolean isTemporary(String path) {
        return path.matches(".*/\\.[^/]+\\.partial");
    }

    /// A FUSE export, or a file that is mounted into a container, cannot be renamed.
    private static boolean isReplaceable(Path file) throws IOException {
        return Files.isRegularFile(file) && MountTable.top(file.toRealPath()).isEmpty();
    }

    private void requireRenamable(NewImage image, boolean hasBacking) throws IOException {
        if (ServedFiles.contains(path.toString())) {
            throw refusal("a server has it open, and would keep using the deleted file");
        }
        boolean namesFiles = hasBacking;
        for (String other : file.otherFiles(image)) {
            namesFiles = true;
            Path otherPath = NewFile.of(other, Inherited.NOTHING).path();
            if (otherPath == null || Files.exists(otherPath)) {
                throw refusal("the image has several files, and %s exists".formatted(other));
            }
        }
        Path given =
                file.tree().find(filenameKey(file.tree())) instanceof Option.Text(String name) ? Path.of(name) : path;
        if (namesFiles && !Files.isSameFile(given.resolveSibling("."), path.resolveSibling("."))) {
            throw refusal("it is a link to another directory, and the image names further files");
        }
    }

    private void createTemporary() throws IOException {
        Path temporary = temporaryOf(path);
        try {
            Files.deleteIfExists(temporary);
            SideFiles.createReplacement(temporary, path);
        } catch (IOException e) {
            throw refusal("cannot create %s: %s".formatted(temporary, FileErrors.reason(e)));
        }
    }

    private BlockException refusal(String cause) {
        return new BlockException(
                Kind.INVALID,
                "cannot keep %s until its replacement is complete: %s. Choose another target, or pass %s to overwrite it at once"
                        .formatted(path, cause, IN_PLACE));
    }

    /// Returns the file that receives the copy.
    public NewFile temporary() {
        Options tree =
                file.tree().with(filenameKey(file.tree()), temporaryOf(path).toString());
        return new NewFile(file.name(), tree, file.inherited(), BlankCheck.FORCED);
    }

    /// Returns the specification that opens the copy, given that of the final image.
    public ImageSpec temporarySpec(ImageSpec spec) {
        String temporary = temporaryOf(path).toString();
        boolean arePaths = !spec.dotted() && !ImageName.hasProtocol(spec.text()) && !ImageName.hasProtocol(temporary);
        // A `json:` name would load the JSON mapper, which takes a fifth of a small copy's time.
        return arePaths
                ? new ImageSpec(temporary, spec.format(), false, spec.objects())
                : spec.with(filenameKey(spec.tree()), temporary);
    }

    /// A raw image may have no node above its file.
    private static String filenameKey(Options tree) {
        return tree.find("file") == null ? "filename" : "file.filename";
    }

    /// Adds the state of the old file and the remedy to a failure of the copy.
    public IOException explain(IOException failure) {
        if (old == null) {
            return failure;
        }
        String remedy = FileErrors.isLackOfSpace(failure)
                ? ". Free space for both files, or pass %s to overwrite it".formatted(IN_PLACE)
                : "";
        return new IOException("%s; %s is unchanged%s".formatted(FileErrors.describe(failure), path, remedy), failure);
    }

    /// Gives the copy its name. The caller has flushed and closed the copy.
    public void rename() throws IOException {
        if (old == null && Files.exists(path)) {
            throw new IOException(
                    "cannot create %s: another program has created it during the copy. Choose another target"
                            .formatted(path));
        }
        Files.move(temporaryOf(path), path, StandardCopyOption.ATOMIC_MOVE);
        isRenamed = true;
    }

    /// Deletes the side files that describe the old disk, and makes the [#rename] durable.
    public void finish() throws IOException {
        try (OpenImage renamed = old == null ? file.open() : null) {
            NewFile.forgetDisk(Objects.requireNonNullElse(old, renamed));
        }
        OriginRecord.move(temporaryOf(path), path);
        file.syncDirectoryOf(path);
    }

    /// Deletes the copy, unless it has been renamed. Thread-safe.
    public void discard() throws IOException {
        if (!isRenamed) {
            deleteTemporary(file);
        }
    }

    /// Calls [#discard], and releases the old file.
    @Override
    public void close() throws IOException {
        try (old) {
            discard();
        }
    }
}
