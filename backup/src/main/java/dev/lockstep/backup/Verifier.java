package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.NoSuchFileException;
import java.util.HashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// Compares a repository's images with the manifest. It reads each image at most once.
/// @hidden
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

    public Verifier(Repository repository, Depth depth) {
        this.repository = repository;
        this.depth = depth;
    }

    /// Returns what is wrong with an image or with one of its backing files, or null.
    @Nullable
    public String damage(String top) throws IOException, InterruptedException {
        for (String file : repository.manifest().chain(top)) {
            if (!results.containsKey(file)) {
                results.put(file, check(file));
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

    /// Throws unless an image and its backing files are intact.
    ///
    /// @param operation the verb and its object, for the message
    public void require(String top, String operation) throws IOException, InterruptedException {
        String damage = damage(top);
        if (damage != null) {
            throw new IOException(
                    "cannot %s: %s. `lockstep backup verify` lists the intact backups".formatted(operation, damage));
        }
    }

    private @Nullable String check(String file) throws IOException, InterruptedException {
        Manifest.Image expected = repository.manifest().image(file);
        try (Closer resources = new Closer()) {
            long bytes = repository.storage().length(repository.manifest(), file);
            if (bytes != expected.bytes()) {
                return "%s has %d bytes instead of %d".formatted(file, bytes, expected.bytes());
            }
            return depth == Depth.LENGTH
                            || Checksum.of(repository.openFile(file, resources), expected.chunked())
                                    .equals(expected.sha256())
                    ? null
                    : file + " does not match its checksum";
        } catch (NoSuchFileException _) {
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
