package dev.lockstep.cluster.pool;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.machine.Identity;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.channels.FileChannel;
import java.nio.file.AccessDeniedException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A pool of sparse raw images in a directory.
///
///     host                    the name of the host, and the ID of an added drive; without it the pool is missing
///     probe                   rewritten to test the medium
///     catalog.json            the newest catalog that the host has seen
///     events.jsonl            the events that the host has recorded
///     NAME@ID/disk.raw        a replica, or a symbolic link to an adopted image
///     NAME@ID/state*          its state file and write-intent bitmap
///
/// A replica's directory has the suffix `~` while it is created or deleted, so a crash never leaves half of one. One
/// without an image is an incomplete copy.
public final class DirectoryPool implements Pool {
    private static final String MARKER = "host";
    private static final Pattern REPLICA = Pattern.compile("[^@]+@([^@~]+)");
    private static final List<String> FORMATS = List.of("raw", "qcow2");
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private record SavedCatalog(Map<String, String> entries) {
        SavedCatalog {
            entries = new TreeMap<>(Map.copyOf(entries));
        }
    }

    private final Path directory;
    private final String host;
    private final String drive;

    /// Refers to the first drive of a host, without I/O.
    public DirectoryPool(Path directory, String host) {
        this(directory, host, DriveRecord.FIRST);
    }

    /// Refers to the drive with an ID, without I/O.
    public DirectoryPool(Path directory, String host, String drive) {
        this.drive = drive;
        this.directory = directory.toAbsolutePath();
        this.host = host;
    }

    /// Whether a directory is a drive of any host.
    public static boolean isPool(Path directory) {
        return Files.isRegularFile(directory.resolve(MARKER));
    }

    /// Creates the pool, or accepts one of this host. A pool without replicas forgets its cluster.
    public void initialize() throws IOException {
        try {
            Files.createDirectories(directory);
            if (!Files.exists(marker())) {
                AtomicFile.replace(marker(), host + "\n");
            }
        } catch (IOException e) {
            throw failure("create the pool", directory, e);
        }
        if (!hasReplicas()) {
            Files.deleteIfExists(catalog());
        }
    }

    /// Whether the directory is any drive of this host, and has replicas.
    ///
    /// @throws IOException if it belongs to another host
    public boolean hasReplicas() throws IOException {
        return Files.exists(marker())
                && !new DirectoryPool(directory, host, readMarker().drive())
                        .list()
                        .isEmpty();
    }

    private record Marker(String host, String drive) {}

    private Marker readMarker() throws IOException {
        String[] lines = Files.readString(marker()).strip().split("\\R", 2);
        return new Marker(lines[0], lines.length > 1 ? lines[1] : DriveRecord.FIRST);
    }

    @Override
    public Identity identify() throws IOException {
        try {
            Path real = directory.toRealPath();
            Object device = Files.getAttribute(real, "unix:dev");
            Marker found = Files.notExists(marker()) ? new Marker("", "") : readMarker();
            return new Identity(
                    real,
                    device.toString(),
                    device.equals(Files.getAttribute(Path.of("/"), "unix:dev")),
                    found.host(),
                    found.drive());
        } catch (IOException e) {
            throw failure("read the directory", directory, e);
        }
    }

    @Override
    public void format() throws IOException {
        if (!replicas().isEmpty()) {
            throw new IOException("it has replicas from an earlier use; move or delete its directories NAME@ID");
        }
        try {
            Files.deleteIfExists(catalog());
            AtomicFile.replace(marker(), host + "\n" + (drive.equals(DriveRecord.FIRST) ? "" : drive + "\n"));
        } catch (IOException e) {
            throw failure("write", marker(), e);
        }
    }

    @Override
    public void release() throws IOException {
        for (Path own : List.of(eventFile(), directory.resolve(DESTINATIONS), probeFile(), catalog(), marker())) {
            if (Files.exists(own)) {
                deleteTree(own);
            }
        }
        DirectorySync.withMetadata(directory);
    }

    @Override
    public void probe() throws IOException {
        requirePresent();
        try {
            Files.write(probeFile(), new byte[1], StandardOpenOption.CREATE, StandardOpenOption.DSYNC);
        } catch (IOException e) {
            throw failure("write", probeFile(), e);
        }
    }

    private Path probeFile() {
        return directory.resolve("probe");
    }

    private Path marker() {
        return directory.resolve(MARKER);
    }

    private Path catalog() {
        return directory.resolve("catalog.json");
    }

    /// An unmounted file system looks like an empty directory, which must not be filled with new replicas.
    private void requirePresent() throws IOException {
        Marker found;
        try {
            found = readMarker();
        } catch (IOException e) {
            if (!drive.equals(DriveRecord.FIRST)) {
                throw new IOException(
                        "the drive %s is missing (its file 'host': %s); mount it"
                                .formatted(directory, FileErrors.reason(e)),
                        e);
            }
            throw new IOException(
                    "the pool %s is missing (its file '%s': %s); mount its disk, or repeat this host's `cluster init` or `cluster join` for a new one; if `lockstep cluster drive` has ever changed this host's drives, use its `remove` and `add` instead"
                            .formatted(directory, marker().getFileName(), FileErrors.reason(e)),
                    e);
        }
        if (!found.host().equals(host)) {
            throw new IOException("the pool %s belongs to the host %s; give each host its own"
                    .formatted(directory, Names.quote(found.host())));
        }
        if (!found.drive().equals(drive)) {
            throw new IOException("%s has the drive %s instead of '%s'; mount each drive at its own path"
                    .formatted(directory, Names.quote(found.drive()), drive));
        }
    }

    private Path home(VolumeRecord volume) {
        return directory.resolve(volume.name() + "@" + volume.id());
    }

    private Path scratch(VolumeRecord volume) {
        return Path.of(home(volume) + "~");
    }

    @Override
    public Optional<Replica> find(VolumeRecord volume) throws IOException {
        requirePresent();
        for (String format : FORMATS) {
            Replica replica = replica(home(volume), format);
            try {
                Files.readAttributes(replica.image(), "size", LinkOption.NOFOLLOW_LINKS);
                return Optional.of(replica);
            } catch (NoSuchFileException _) {
                // Any other failure must not look like an absent replica.
            } catch (IOException e) {
                throw failure("read", replica.image(), e);
            }
        }
        return Optional.empty();
    }

    private static Replica replica(Path home, String format) {
        return new Replica(home.resolve("disk." + format), format, home.resolve("state"));
    }

    @Override
    public Replica create(VolumeRecord volume) throws IOException {
        return install(volume, "raw", image -> {
            SideFiles.createImage(image, List.of(), 0);
            try (RandomAccessFile file = new RandomAccessFile(image.toFile(), "rw")) {
                file.setLength(volume.sizeBytes());
                file.getChannel().force(true);
            }
        });
    }

    @Override
    public Replica prepare(VolumeRecord volume) throws IOException {
        return install(volume, "raw", _ -> {});
    }

    @Override
    public Replica adopt(VolumeRecord volume, VolumeRecord.Image adopted) throws IOException {
        return install(volume, adopted.format(), image -> Files.createSymbolicLink(image, Path.of(adopted.path())));
    }

    private Replica install(VolumeRecord volume, String format, IoConsumer<Path, IOException> maker)
            throws IOException {
        if (find(volume).isPresent()) {
            throw new IOException("cannot create the replica %s: it exists".formatted(home(volume)));
        }
        // A state file that has lost its image must not describe the new one.
        delete(volume);
        Path scratch = scratch(volume);
        try {
            Files.createDirectory(
                    scratch, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
            maker.run(replica(scratch, format).image());
            DirectorySync.withMetadata(scratch);
            AtomicFile.rename(scratch, home(volume));
        } catch (IOException e) {
            throw failure("create the replica", home(volume), e);
        }
        return replica(home(volume), format);
    }

    @Override
    public void delete(VolumeRecord volume) throws IOException {
        requirePresent();
        try {
            deleteScratch(volume);
            if (Files.exists(home(volume))) {
                AtomicFile.rename(home(volume), scratch(volume));
                deleteScratch(volume);
            }
        } catch (IOException e) {
            throw failure("delete the replica", home(volume), e);
        }
    }

    @Override
    public void deleteRemains() throws IOException {
        for (Path child : children(directory)) {
            if (String.valueOf(child.getFileName()).matches(REPLICA + "~")) {
                deleteTree(child);
            }
        }
    }

    private void deleteScratch(VolumeRecord volume) throws IOException {
        if (Files.exists(scratch(volume))) {
            deleteTree(scratch(volume));
            DirectorySync.withMetadata(directory);
        }
    }

    /// It does not follow links, such as that to an adopted image.
    private static void deleteTree(Path path) throws IOException {
        if (Files.isDirectory(path, LinkOption.NOFOLLOW_LINKS)) {
            for (Path child : children(path)) {
                deleteTree(child);
            }
        }
        Files.delete(path);
    }

    private static List<Path> children(Path parent) throws IOException {
        try (Stream<Path> files = Files.list(parent)) {
            return files.toList();
        } catch (UncheckedIOException e) {
            throw new IOException(e.getMessage(), e);
        }
    }

    @Override
    public Map<String, String> list() throws IOException {
        requirePresent();
        return replicas();
    }

    private Map<String, String> replicas() throws IOException {
        Map<String, String> replicas = new TreeMap<>();
        for (Path child : children(directory)) {
            Matcher name = REPLICA.matcher(child.getFileName().toString());
            if (name.matches()) {
                replicas.put(name.group(1), child.toString());
            }
        }
        return replicas;
    }

    @Override
    public void requireWritable() throws IOException {
        if (!Files.isWritable(directory)) {
            throw new IOException("the pool %s is read-only; check the kernel's log, the mount and the permissions"
                    .formatted(directory));
        }
        // After an error, the ext4 of recent kernels rejects writes, but still reports the directory as writable.
        try {
            FileChannel.open(catalog(), StandardOpenOption.WRITE).close();
        } catch (NoSuchFileException | AccessDeniedException _) {
            // A rename replaces the file, so it need not exist or permit writing.
        } catch (IOException e) {
            throw failure("write", catalog(), e);
        }
    }

    @Override
    public Space space() throws IOException {
        requirePresent();
        return Space.of(directory);
    }

    @Override
    public long usedBytes(VolumeRecord volume) throws IOException {
        Path journal = home(volume).resolve("state.snapshots");
        // A segment that is deleted meanwhile has the length 0.
        return imageBytes(volume)
                + (Files.isDirectory(journal)
                        ? children(journal).stream()
                                .mapToLong(file -> file.toFile().length())
                                .sum()
                        : 0);
    }

    private long imageBytes(VolumeRecord volume) throws IOException {
        Optional<Path> image = find(volume).map(Replica::image).filter(Files::isRegularFile);
        if (image.isEmpty()) {
            return 0;
        }
        try (FileDevice file =
                FileDevice.open(FileOptions.of(image.get()).asReadOnly().with(FileOptions.Locking.OFF))) {
            long bytes = file.allocatedBytes();
            if (bytes < 0) {
                throw new IOException("cannot measure %s: its file system has failed".formatted(image.get()));
            }
            return bytes;
        }
    }

    @Override
    public boolean isThin(VolumeRecord volume) throws IOException {
        Optional<Path> adopted = find(volume).map(Replica::image).filter(Files::isSymbolicLink);
        return adopted.isEmpty() || (Files.isRegularFile(adopted.get()) && imageBytes(volume) < volume.sizeBytes());
    }

    @Override
    public Path eventFile() throws IOException {
        requirePresent();
        return directory.resolve("events.jsonl");
    }

    @Override
    public boolean hasCatalog() {
        return Files.exists(catalog());
    }

    @Override
    public Catalog loadCatalog() throws IOException {
        requirePresent();
        try {
            return Catalog.of(RecordJson.parse(Files.readString(catalog()), SavedCatalog.class)
                    .entries());
        } catch (NoSuchFileException _) {
            return Catalog.EMPTY;
        } catch (IOException e) {
            LOG.warn("{} is damaged, so no volume is served until etcd responds: {}", catalog(), FileErrors.reason(e));
            return Catalog.EMPTY;
        }
    }

    @Override
    public void saveCatalog(Catalog catalog) throws IOException {
        requirePresent();
        try {
            String text = RecordJson.text(new SavedCatalog(catalog.entries("")));
            // The guests' definitions have passwords, and a directory that the operator has created may be public.
            AtomicFile.replace(catalog(), it -> Files.writeString(SideFiles.createIfMissing(it, null), text));
        } catch (IOException e) {
            throw failure("write", catalog(), e);
        }
    }

    private static IOException failure(String operation, Path path, IOException cause) {
        return new IOException("cannot %s %s: %s".formatted(operation, path, FileErrors.reason(cause)), cause);
    }
}
