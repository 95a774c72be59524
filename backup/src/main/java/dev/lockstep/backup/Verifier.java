package dev.lockstep.backup;

import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HashMap;
import java.util.HexFormat;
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
    public String damage(String top) throws InterruptedException {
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

    /// Throws unless a disk of a backup is intact.
    ///
    /// @param operation the verb for the message
    public void require(Manifest.Disk disk, String operation) throws IOException, InterruptedException {
        String damage = damage(disk.file());
        if (damage != null) {
            throw new IOException("cannot %s %s: %s. `lockstep backup verify` lists the intact backups"
                    .formatted(operation, disk.name(), damage));
        }
    }

    private @Nullable String check(String file) throws InterruptedException {
        Manifest.Image expected = repository.manifest().image(file);
        try {
            long bytes = Files.size(repository.locate(file));
            if (bytes != expected.bytes()) {
                return "%s has %d bytes instead of %d".formatted(file, bytes, expected.bytes());
            }
            return depth == Depth.LENGTH || sha256(repository.locate(file)).equals(expected.sha256())
                    ? null
                    : file + " does not match its checksum";
        } catch (NoSuchFileException _) {
            return file + " is missing";
        } catch (AccessDeniedException _) {
            return file + " cannot be read by this user";
        } catch (IOException e) {
            return "%s cannot be read (%s)".formatted(file, FileErrors.describe(e));
        }
    }

    /// Returns a file's SHA-256 in hexadecimal.
    public static String sha256(Path file) throws IOException, InterruptedException {
        try (InputStream bytes = Files.newInputStream(file)) {
            MessageDigest digest = MessageDigest.getInstance("SHA-256");
            byte[] buffer = new byte[1 << 20];
            for (int count = bytes.read(buffer); count >= 0; count = bytes.read(buffer)) {
                digest.update(buffer, 0, count);
                Interruption.check();
            }
            return HexFormat.of().formatHex(digest.digest());
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException(e);
        }
    }
}
