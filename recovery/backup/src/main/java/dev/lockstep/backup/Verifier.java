package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Compares a repository's images with the manifest. It reads each image at most once, and not from the page cache.
/// Of an archived image, only the length is compared.
public final class Verifier {
    /// What is compared.
    public enum Depth {
        LENGTH,
        CHECKSUM
    }

    private final Repository repository;
    private final Depth depth;

    /// The damage by file name; null for an intact image.
    private final Map<String, @Nullable String> results = new HashMap<>();

    /// The server's message by file name, for the images that are archived.
    private final Map<String, String> archived = new HashMap<>();

    public Verifier(Repository repository, Depth depth) {
        this.repository = repository;
        this.depth = depth;
    }

    /// Returns what is wrong with an image or with one of its backing files, or null.
    @Nullable
    public String damage(String top) throws IOException, InterruptedException {
        return damage(repository.manifest().chain(top), null);
    }

    private @Nullable String damage(List<String> files, @Nullable Downloads downloads)
            throws IOException, InterruptedException {
        for (String file : files) {
            if (!results.containsKey(file)) {
                results.put(file, check(file, downloads));
                Interruption.check();
            }
            if (results.get(file) != null) {
                return results.get(file);
            }
        }
        return null;
    }

    /// Returns what is wrong with a disk of a backup or with the backup's attachments, or null.
    public @Nullable String damage(Manifest.Disk disk) throws IOException, InterruptedException {
        String damage = damage(disk.file());
        String attachments = repository.manifest().backupOf(disk).attachments();
        return damage != null || attachments == null ? damage : damage(attachments);
    }

    /// Returns whether a disk can be restored if an older one can. The images that they share are not read.
    boolean supersedes(Manifest.Disk disk, Manifest.Disk older) throws IOException, InterruptedException {
        Manifest manifest = repository.manifest();
        List<String> files = new ArrayList<>(manifest.chain(disk.file()));
        files.removeAll(manifest.chain(older.file()));
        Optional.ofNullable(manifest.backupOf(disk).attachments()).ifPresent(files::add);
        return damage(files, null) == null && archived(disk) == null;
    }

    /// Returns a message if [#damage] has met an archived image of a disk or of its backup's attachments, else null.
    public @Nullable String archived(Manifest.Disk disk) {
        String message = archived(disk.file());
        String attachments = repository.manifest().backupOf(disk).attachments();
        return message != null || attachments == null ? message : archived(attachments);
    }

    /// Returns a message if [#damage] has met archived images in a chain, else null.
    @Nullable
    String archived(String top) {
        List<String> files = repository.manifest().chain(top).stream()
                .filter(archived::containsKey)
                .toList();
        return files.isEmpty()
                ? null
                : archived.get(files.getFirst())
                        + (files.size() == 1
                                ? ""
                                : ". The same holds for " + String.join(", ", files.subList(1, files.size())));
    }

    /// Throws unless an image and its backing files are intact and readable. The caller is about to read them, so
    /// remote images are kept locally until the repository is closed.
    ///
    /// @param operation the verb and its object, for the message
    public void require(String top, String operation) throws IOException, InterruptedException {
        if (depth == Depth.CHECKSUM) {
            // A missing or archived image is reported before any other is downloaded.
            new Verifier(repository, Depth.LENGTH).require(top, operation);
        }
        String damage =
                damage(repository.manifest().chain(top), repository.storage().downloads());
        if (damage != null) {
            throw failure(operation, damage);
        }
        if (archived(top) != null) {
            throw new IOException("cannot %s: %s".formatted(operation, archived(top)));
        }
    }

    /// Reports that an operation has met a damaged image.
    static final class DamageException extends IOException {
        private static final long serialVersionUID = 1;

        DamageException(String message) {
            super(message);
        }
    }

    static IOException failure(String operation, String damage) {
        return new DamageException(
                "cannot %s: %s. `lockstep backup verify` lists the intact backups".formatted(operation, damage));
    }

    private @Nullable String check(String file, @Nullable Downloads downloads)
            throws IOException, InterruptedException {
        Manifest.Image expected = repository.manifest().image(file);
        try (Closer resources = new Closer()) {
            long bytes = repository.storage().length(repository.manifest(), file);
            if (bytes != expected.bytes()) {
                return "%s has %d bytes instead of %d".formatted(file, bytes, expected.bytes());
            }
            String message = repository.storage().archived(file);
            if (message != null) {
                archived.put(file, message);
            }
            if (message != null || depth == Depth.LENGTH) {
                return null;
            }
            Gate image = repository.openUncached(file, resources);
            boolean intact =
                    downloads == null ? Checksum.matches(image, expected) : downloads.verify(file, image, expected);
            return intact ? null : file + " does not match its checksum";
        } catch (NoSuchFileException _) {
            Manifest now = repository.storage().readManifest();
            if (now != null && !now.images().containsKey(file)) {
                throw new IOException(
                        "cannot read %s in %s: a prune has removed it meanwhile. Pin a backup to protect it, or allow this reader to write to the repository"
                                .formatted(file, repository.storage()));
            }
            return file + " is missing";
        } catch (AccessDeniedException _) {
            return file + " cannot be read by this user";
        } catch (IOException e) {
            Interruption.check();
            if (!repository.storage().replacesImages()) {
                // A failed request says nothing about the object.
                throw e;
            }
            return "%s cannot be read (%s)".formatted(file, FileErrors.describe(e));
        }
    }
}
