package dev.lockstep.colo.store;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.SpaceGuard;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.Predicate;
import java.util.stream.Stream;
import java.util.zip.CRC32C;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Copies the files of a node to another directory: the segments of its journal while it runs, and the others when it
/// has stopped. Each copy is synced and read back. One thread at a time may use it.
///
/// A segment is copied again if its size or its modification time has changed, as they do when it is sealed.
public final class DirectoryCopy {
    /// A younger file may be written again without a change of its modification time.
    private static final Duration AGE_MIN = Duration.ofSeconds(2);

    private static final int STEP_BYTES = 1 << 20;
    private static final int PAGE_BYTES = 4096;
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Reads as [FileChannel#read(ByteBuffer, long)] does.
    interface Reader {
        int read(FileChannel source, ByteBuffer data, long offset) throws IOException;
    }

    private record Version(FileVersion file, long bytes) {
        static Version of(Path file) throws IOException {
            return new Version(FileVersion.of(file), Files.size(file));
        }
    }

    private final Path from;
    private final Path to;
    private final Predicate<Path> included;
    private final BooleanSupplier isCancelled;
    private final Reader reader;

    /// The version of each source file that has a copy.
    private final Map<Path, Version> copied = new HashMap<>();

    private final Set<Path> directories = new TreeSet<>();

    /// @param included selects among the paths below `from`
    /// @param isCancelled once it returns true, no further file is created or deleted
    public DirectoryCopy(Path from, Path to, Predicate<Path> included, BooleanSupplier isCancelled) {
        this(from, to, included, isCancelled, FileChannel::read);
    }

    DirectoryCopy(Path from, Path to, Predicate<Path> included, BooleanSupplier isCancelled, Reader reader) {
        this.isCancelled = isCancelled;
        this.reader = reader;
        this.from = from;
        this.to = to;
        this.included = included;
    }

    /// Copies the segments that are no longer being written, and returns the size of those that have no current copy.
    ///
    /// @param guard admits each write, and may delay it
    public long copySealed(SpaceGuard guard) throws IOException {
        for (Map.Entry<Path, Version> file : survey().entrySet()) {
            long age = Instant.now().toEpochMilli() - file.getValue().file().modified(TimeUnit.MILLISECONDS);
            if (isSegment(file.getKey()) && Math.abs(age) > AGE_MIN.toMillis()) {
                copyIfUnchanged(file.getKey(), file.getValue(), guard);
            }
        }
        return survey().entrySet().stream()
                .filter(it -> isSegment(it.getKey()))
                .mapToLong(it -> it.getValue().bytes())
                .sum();
    }

    private static boolean isSegment(Path file) {
        return Segment.Span.parse(String.valueOf(file.getFileName())) != null;
    }

    private void copyIfUnchanged(Path file, Version version, SpaceGuard guard) throws IOException {
        try {
            copy(file, version, guard);
        } catch (IOException e) {
            Files.deleteIfExists(copyOf(file));
            if (Files.exists(file) && version.equals(Version.of(file))) {
                throw e;
            }
        }
    }

    /// Makes the copy equal to the directory, in which nothing changes any more.
    public void copyRest() throws IOException {
        for (Map.Entry<Path, Version> file : survey().entrySet()) {
            copy(file.getKey(), file.getValue(), SpaceGuard.NONE);
        }
        for (Path directory : directories) {
            DirectorySync.withMetadata(directory);
        }
    }

    /// Deletes the copies that are out of date, and returns the files that have none.
    private Map<Path, Version> survey() throws IOException {
        Map<Path, Version> files = new TreeMap<>();
        list(from, files);
        for (Path file : List.copyOf(copied.keySet())) {
            if (!files.remove(file, copied.get(file))) {
                Files.delete(copyOf(file));
                copied.remove(file);
            }
        }
        return files;
    }

    private void list(Path directory, Map<Path, Version> files) throws IOException {
        if (directories.add(copyOf(directory)) && !directory.equals(from)) {
            // This creates an empty directory with the same permissions.
            Files.copy(directory, copyOf(directory));
        }
        List<Path> children;
        try (Stream<Path> all = Files.list(directory)) {
            children = all.filter(included).toList();
        } catch (UncheckedIOException e) {
            throw new IOException(e.getMessage(), e);
        }
        for (Path child : children) {
            try {
                if (Files.isDirectory(child)) {
                    list(child, files);
                } else {
                    files.put(child, Version.of(child));
                }
            } catch (NoSuchFileException e) {
                if (!Files.notExists(child, LinkOption.NOFOLLOW_LINKS)) {
                    throw e;
                }
            }
        }
    }

    /// Call it directly before each use. While a source hangs, the directory may come to hold another replica.
    private Path copyOf(Path file) throws IOException {
        if (isCancelled.getAsBoolean()) {
            throw new IOException("the copy has been cancelled");
        }
        return to.resolve(from.relativize(file));
    }

    private void copy(Path file, Version version, SpaceGuard guard) throws IOException {
        CRC32C written = new CRC32C();
        ByteBuffer data = ByteBuffer.allocate(STEP_BYTES);
        try (FileChannel source = FileChannel.open(file);
                FileChannel target =
                        FileChannel.open(copyOf(file), StandardOpenOption.CREATE_NEW, StandardOpenOption.WRITE)) {
            for (long at = 0; at < version.bytes(); at += STEP_BYTES) {
                data.clear().limit((int) Math.min(STEP_BYTES, version.bytes() - at));
                guard.admit(data.remaining());
                read(file, source, at, data);
                written.update(data.duplicate());
                while (data.hasRemaining()) {
                    target.write(data);
                }
            }
            target.force(true);
        }
        verify(copyOf(file), written.getValue(), data);
        copied.put(file, version);
    }

    /// Fills a buffer without moving its position. A segment's unreadable pages become zeroes, which its checksums
    /// reject, so the copy has the same damage.
    private void read(Path file, FileChannel source, long offset, ByteBuffer data) throws IOException {
        ByteBuffer rest = data.slice();
        try {
            while (rest.hasRemaining() && reader.read(source, rest, offset + rest.position()) >= 0) {
                // Reads until the end or the limit.
            }
        } catch (IOException e) {
            if (!isSegment(file) || !source.isOpen()) {
                throw new IOException("cannot read %s: %s".formatted(file, FileErrors.reason(e)), e);
            }
            if (data.remaining() <= PAGE_BYTES) {
                LOG.warn("{} is unreadable at {}, and is copied as damaged: {}", file, offset, FileErrors.reason(e));
                Zeroes.put(data.slice());
                return;
            }
            for (int at = 0; at < data.remaining(); at += PAGE_BYTES) {
                read(file, source, offset + at, data.slice(at, Math.min(PAGE_BYTES, data.remaining() - at)));
            }
            return;
        }
        if (rest.hasRemaining()) {
            throw new IOException("%s has been truncated".formatted(file));
        }
    }

    private static void verify(Path copy, long checksum, ByteBuffer buffer) throws IOException {
        PageCache.evict(copy);
        CRC32C found = new CRC32C();
        try (FileChannel channel = FileChannel.open(copy)) {
            while (channel.read(buffer.clear()) >= 0) {
                found.update(buffer.flip());
            }
        }
        if (found.getValue() != checksum) {
            throw new IOException("%s does not return what was written".formatted(copy));
        }
    }
}
