package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.stream.Stream;
import org.slf4j.LoggerFactory;

/// Puts an empty qcow2 image in the place of a quorum's child that is cut off or corrupt. The old file is kept with the
/// suffix `.damaged`, because it may have snapshots.
final class DamagedQcow2 {
    private DamagedQcow2() {}

    /// Returns false, and changes nothing, unless the image is a single unencrypted file and that suffix is free.
    ///
    /// @param failure why the image does not open
    static boolean recreate(Options image, Path path, BlockException failure, long bytes) throws IOException {
        Path target = path.toRealPath();
        Path kept = Path.of(target + ".damaged");
        if (!new Option.Text("qcow2").equals(image.find("driver"))
                || !(image.find("file") instanceof Options file && file.find("file") == null)
                || Stream.of("encrypt", "backing", "data-file")
                        .map(image::find)
                        .anyMatch(it -> it != null && !(it instanceof Option.Nothing))
                || !Files.isRegularFile(target)
                || (failure.kind() != BlockException.Kind.CORRUPT && Files.size(target) > 0)
                || Files.exists(kept)) {
            return false;
        }
        try (FileDevice old = FileDevice.open(FileOptions.of(target))) {
            CreateOptions options = CreateOptions.of(bytes);
            if (old.size() > 0) {
                ByteBuffer head = ByteBuffer.allocate((int) Math.min(old.size(), 1 << Geometry.CLUSTER_BITS_MAX));
                old.read(0, head);
                Header header = Header.parse(head.flip(), Long.MAX_VALUE, old.description());
                if (header.backingFile() != null || header.has(Feature.EXTERNAL_DATA) || header.encryption() != null) {
                    return false;
                }
                options = new CreateOptions(
                        bytes,
                        header.version(),
                        header.clusterBytes(),
                        1 << header.refcountOrder(),
                        null,
                        null,
                        header.has(Feature.LAZY_REFCOUNTS),
                        header.has(Feature.EXTENDED_L2),
                        header.compression(),
                        null,
                        false,
                        Preallocation.OFF,
                        null);
            }
            Path fresh = Path.of(target + ".restoring");
            Files.deleteIfExists(fresh);
            Files.createFile(fresh, PosixFilePermissions.asFileAttribute(Files.getPosixFilePermissions(target)));
            try (FileDevice created = FileDevice.open(FileOptions.of(fresh))) {
                Qcow2Creator.create(new Gate(created), null, options);
            }
            copyAccess(target, fresh);
            Files.move(target, kept);
            Files.move(fresh, target);
            DirectorySync.parentOf(target);
        }
        LoggerFactory.getLogger(DamagedQcow2.class)
                .warn(
                        "quorum child {} is rebuilt, and its old file is kept as {}; delete that when it is in sync",
                        path,
                        kept);
        return true;
    }

    /// Keeps the image usable for its server after a repair by root.
    private static void copyAccess(Path from, Path to) throws IOException {
        Files.setPosixFilePermissions(to, Files.getPosixFilePermissions(from));
        try {
            for (String attribute : List.of("unix:gid", "unix:uid")) {
                Files.setAttribute(to, attribute, Files.getAttribute(from, attribute));
            }
        } catch (FileSystemException _) {
            // Only root can give a file away.
        }
    }
}
