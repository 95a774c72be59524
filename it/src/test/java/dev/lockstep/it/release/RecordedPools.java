package dev.lockstep.it.release;

import dev.lockstep.it.Rot;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.Arrays;
import java.util.List;

/// The unpacked pools of a release's cluster, with damage that only the stored checksums and logs can correct.
record RecordedPools(Path directory, List<String> hosts) {
    /// The offset of the last write to `vm90`, in bytes.
    static final int LOGGED_OFFSET = 99 * 4096;

    /// Changes the replicas alike and keeps their modification times, so only the stored checksums reveal the damage.
    void damageAllReplicas(String volume, long offset) throws IOException {
        for (String host : hosts) {
            Path image = image(host, volume);
            FileTime modified = Files.getLastModifiedTime(image);
            Rot.flip(image, offset);
            Files.setLastModifiedTime(image, modified);
        }
    }

    /// Undoes the last write to `vm90` in its images, as a power cut may, so that only the redo logs have it.
    void dropLoggedWrite() throws IOException {
        for (String host : hosts) {
            Path image = image(host, "vm90");
            FileTime modified = Files.getLastModifiedTime(image);
            byte[] content = Files.readAllBytes(image);
            Arrays.fill(content, LOGGED_OFFSET, LOGGED_OFFSET + 4096, (byte) 1);
            Files.setLastModifiedTime(Files.write(image, content), modified);
        }
    }

    private Path image(String host, String volume) throws IOException {
        try (var replicas = Files.newDirectoryStream(directory.resolve(host + "/pool"), volume + "@*")) {
            return replicas.iterator().next().resolve("disk.raw");
        }
    }
}
