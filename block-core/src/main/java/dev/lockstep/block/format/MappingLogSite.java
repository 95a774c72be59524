package dev.lockstep.block.format;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import dev.lockstep.block.Located;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import java.util.zip.CRC32;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// Where the [MappingLog] of an image is, and what binds it to that image. All methods may block.
///
/// @param image the file or block device, or null if the image is not simply one of those
/// @param number the device number of the block device, or of the file's file system
/// @param identity differs between two images
/// @param name the log's name in shared memory
/// @param beside the log's path in the directory of a regular file, or null
record MappingLogSite(
        @Nullable Path image,
        long number,
        String identity,
        String name,
        @Nullable Path beside) {
    private static final Path SHARED_MEMORY = Path.of("/dev/shm");

    /// These file systems overwrite in place, so a store to a mapped page needs no free space.
    private static final Set<String> IN_PLACE = Set.of("ext2", "ext3", "ext4", "xfs", "tmpfs", "overlay");

    /// These file systems also take a file's modification time from this host's clock, during the write.
    private static final Set<String> COPY_ON_WRITE = Set.of("btrfs", "zfs", "f2fs", "bcachefs");

    private static final Set<String> FILE_DRIVERS = Set.of("file", "host_device");

    /// Returns the site of the image that is stored in a node.
    ///
    /// @param token that of the image, which distinguishes images that have no path
    static MappingLogSite of(Gate file, int token) throws IOException {
        Node node = belowFilters(file);
        if (node == null || !isFile(node) || !Files.exists(Path.of(node.filename()))) {
            return new MappingLogSite(null, 0, "", "lockstep-%08x.maplog".formatted(token), null);
        }
        Path image = Path.of(node.filename()).toRealPath();
        String identity = ImageIdentity.of(image);
        if (!Files.isRegularFile(image)) {
            long device = (long) Files.getAttribute(image, "unix:rdev");
            return new MappingLogSite(image, device, identity, "lockstep-" + device + ".maplog", null);
        }
        long device = (long) Files.getAttribute(image, "unix:dev");
        String name = "lockstep-%s-%s.maplog".formatted(device, Files.getAttribute(image, "unix:ino"));
        return new MappingLogSite(image, device, identity, name, logBeside(image));
    }

    private static Path logBeside(Path file) throws IOException {
        return file.resolveSibling(
                ".lockstep-%s.maplog".formatted(Files.getAttribute(file, "unix:ino", NOFOLLOW_LINKS)));
    }

    /// Skips the nodes that show the bytes of their file as they are.
    private static @Nullable Node belowFilters(Gate gate) {
        Node node = gate.node();
        Gate child = node == null ? null : node.children().get("file");
        if (node == null || child == null) {
            return node;
        }
        boolean isFormat = node.bare() instanceof Located && !node.driver().equals("raw");
        boolean isWhole = node.driver().equals("preallocate") || node.device().size() == child.size();
        return isWhole && !isFormat ? belowFilters(child) : node;
    }

    static boolean isFile(Node node) {
        return FILE_DRIVERS.contains(node.driver());
    }

    static boolean isOnFuse(Path file) throws IOException {
        return mountOf(file).type().startsWith("fuse");
    }

    /// Finds a mount by name alone, because the child of a quorum may hang.
    private static MountTable.Entry mountOf(Path file) throws IOException {
        Path absolute = file.toAbsolutePath().normalize();
        return MountTable.read().stream()
                .filter(mount -> absolute.startsWith(mount.path()))
                .reduce((older, newer) -> newer.path().length() >= older.path().length() ? newer : older)
                .orElseThrow(() -> new IOException("no file system is mounted above " + absolute));
    }

    /// Whether the image's modification time shows when it was last written.
    boolean hasTimes() throws IOException {
        return beside != null && (isOn(IN_PLACE) || isOn(COPY_ON_WRITE));
    }

    private boolean isOn(Set<String> types) throws IOException {
        return image != null && types.contains(mountOf(image).type());
    }

    /// Returns the paths at which the log may be.
    List<Path> paths() {
        Path shared = SHARED_MEMORY.resolve(name);
        return beside == null ? List.of(shared) : List.of(beside, shared);
    }

    /// Returns the logs in the image's directory that are named after none of its files, as in a copied directory.
    List<Path> strayLogs() throws IOException {
        List<Path> logs = new ArrayList<>();
        Set<Path> owned = new HashSet<>();
        try (Stream<Path> files = beside == null ? Stream.empty() : Files.list(beside.resolveSibling(""))) {
            for (Path file : files.toList()) {
                if (file.toString().endsWith(".maplog")) {
                    logs.add(file);
                } else if (Files.isRegularFile(file, NOFOLLOW_LINKS)) {
                    owned.add(logBeside(file));
                }
            }
        }
        logs.removeAll(owned);
        return logs;
    }

    /// Returns the paths at which a log may be created, the best first.
    List<Path> newPaths() throws IOException {
        return isOn(IN_PLACE) ? paths() : List.of(paths().getLast());
    }

    /// Creates an empty file with the access rights of the image.
    void create(Path log) throws IOException {
        if (image != null && Files.exists(image)) {
            SideFiles.create(log, image);
        } else {
            Files.createFile(log, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
        }
    }

    /// Whether the owner of a file may write the image. Anybody can create a file in a shared directory.
    boolean isTrusted(Path log) throws IOException {
        Map<String, Object> found = Files.readAttributes(log, "unix:uid,gid", NOFOLLOW_LINKS);
        if (!Files.isRegularFile(log, NOFOLLOW_LINKS)) {
            return false;
        }
        if (List.of(0, Libc.call("geteuid")).contains(found.get("uid"))) {
            return true;
        }
        if (image == null) {
            return false;
        }
        int mode = (int) Files.getAttribute(image, "unix:mode");
        boolean isWritingGroup =
                (mode & 0020) != 0 && Files.getAttribute(image, "unix:gid").equals(found.get("gid"));
        return isWritingGroup
                || (mode & 0002) != 0
                || Files.getAttribute(image, "unix:uid").equals(found.get("uid"));
    }

    /// Returns a number that changes with the image, and whenever the kernel may have lost its cached writes.
    ///
    /// @param token unless it is 0, it identifies the image, and a copy on the same file system has this origin too
    long origin(int token) throws IOException {
        String boot = Files.readString(Path.of("/proc/sys/kernel/random/boot_id"));
        return hash(String.join(" ", boot, token == 0 ? identity : Long.toString(number), attachment()));
    }

    static long hash(String text) {
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        CRC32 high = new CRC32();
        CRC32C low = new CRC32C();
        high.update(bytes);
        low.update(bytes);
        return (high.getValue() << Integer.SIZE) | low.getValue();
    }

    /// Identifies the attachment of a block device, or the mounting of a file system. The kernel creates a file
    /// system's directory in sysfs when it first mounts it, and does not reuse that inode number.
    private String attachment() throws IOException {
        if (image == null) {
            return "";
        }
        long minor = (number & 0xff) | ((number >> 12) & 0xffffff00L);
        Path device = Path.of("/sys/dev/block/" + ((number >> 8) & 0xfff) + ":" + minor);
        if (!Files.exists(device)) {
            return "";
        }
        if (beside == null) {
            Path sequence = device.resolve(Files.exists(device.resolve("partition")) ? "../diskseq" : "diskseq");
            return Files.exists(sequence) ? Files.readString(sequence) : "";
        }
        Path mounted = Path.of(
                "/sys/fs",
                mountOf(image).type(),
                String.valueOf(device.toRealPath().getFileName()));
        return Files.exists(mounted) ? Files.getAttribute(mounted, "unix:ino").toString() : "";
    }
}
