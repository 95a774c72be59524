package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.text.Sizes;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.TreeMap;
import java.util.zip.ZipEntry;
import java.util.zip.ZipInputStream;
import java.util.zip.ZipOutputStream;

/// The small named files of a backup. They form a ZIP archive, which is stored as the disk of one more image, so they
/// are encrypted, verified and pruned like the disks.
final class Attachments {
    /// The limit of their total size, which is held in memory.
    static final int BYTES_MAX = 256 << 20;

    private Attachments() {}

    static String fileName(int id) {
        return Manifest.fileName(id, "attachments.zip");
    }

    static byte[] pack(Map<String, byte[]> files) throws IOException {
        if (files.values().stream().mapToLong(bytes -> bytes.length).sum() > BYTES_MAX) {
            throw new IOException(
                    "cannot back up %s: they exceed %s".formatted(files.keySet(), Sizes.human(BYTES_MAX)));
        }
        ByteArrayOutputStream archive = new ByteArrayOutputStream();
        try (ZipOutputStream zip = new ZipOutputStream(archive)) {
            for (Map.Entry<String, byte[]> file : new TreeMap<>(files).entrySet()) {
                zip.putNextEntry(new ZipEntry(file.getKey()));
                zip.write(file.getValue());
            }
        }
        return archive.toByteArray();
    }

    static Map<String, byte[]> read(Repository repository, Manifest.Backup backup)
            throws IOException, InterruptedException {
        Map<String, byte[]> files = new TreeMap<>();
        String file = backup.attachments();
        if (file == null) {
            return files;
        }
        new Verifier(repository, Verifier.Depth.CHECKSUM)
                .require(file, "read the attachments of backup " + backup.id());
        try (Closer resources = new Closer()) {
            Gate disk = repository.openChain(file, resources);
            ByteBuffer archive = ByteBuffer.allocate((int) Math.min(disk.size(), BYTES_MAX + (1L << 20)));
            disk.read(0, archive);
            ZipInputStream zip = resources.add(new ZipInputStream(new ByteArrayInputStream(archive.array())));
            int left = BYTES_MAX;
            for (ZipEntry entry = zip.getNextEntry(); entry != null; entry = zip.getNextEntry()) {
                byte[] bytes = zip.readNBytes(left + 1);
                left -= bytes.length;
                if (left < 0) {
                    throw new IOException(
                            "cannot read %s: it holds more than %s".formatted(file, Sizes.human(BYTES_MAX)));
                }
                files.put(entry.getName(), bytes);
            }
        }
        return files;
    }
}
