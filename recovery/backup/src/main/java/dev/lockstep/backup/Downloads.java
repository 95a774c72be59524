package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.block.text.Sizes;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Temporary copies of remote images, so that verifying an image and then reading it takes one download. They use at
/// most half of the free space, and less beside the target of a restore. Used by one thread at a time.
final class Downloads implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.backup");

    /// The copies take at most this fraction of the space that a restore leaves, which other restores may need.
    private static final int SHARED_FRACTION = 10;

    private static final CopyOptions COPY =
            CopyOptions.DEFAULT.withRequests(4 << 20, 4).withTargetIsZero();

    /// @param users the open devices, plus one until the repository is closed
    private record Copy(ScratchFile file, long bytes, AtomicInteger users) {
        void release() {
            if (users.decrementAndGet() == 0) {
                file.close();
            }
        }
    }

    private final Path directory;
    private final Map<String, Copy> copies = new HashMap<>();
    private final Set<String> verified = new HashSet<>();

    /// How much a restore may write to the same file system; 0 if it writes elsewhere.
    private long expectedBytes;

    /// @param directory null for `/var/tmp`, which unlike `/tmp` is not in memory
    Downloads(@Nullable String directory) {
        this.directory = Path.of(directory == null || directory.isEmpty() ? "/var/tmp" : directory);
    }

    /// See [Repository#expectWrites].
    void expectWrites(@Nullable Path place, long bytes) {
        if (place == null || mayShareSpace(place)) {
            expectedBytes = Math.max(expectedBytes, bytes);
        }
    }

    /// It compares the names of the devices, because subvolumes and bind mounts share their space.
    private boolean mayShareSpace(Path place) {
        try {
            return Files.getFileStore(place)
                    .name()
                    .equals(Files.getFileStore(directory).name());
        } catch (IOException _) {
            return !Files.notExists(place);
        }
    }

    private boolean hasSpace(long bytes) {
        long used = copies.values().stream().mapToLong(Copy::bytes).sum();
        long spare = used + directory.toFile().getUsableSpace() - expectedBytes;
        return Files.isDirectory(directory)
                && Files.isWritable(directory)
                && used + bytes <= spare / (expectedBytes > 0 ? SHARED_FRACTION : 2);
    }

    /// Returns whether an image matches its checksum, and keeps a copy if there is space.
    boolean verify(String file, Gate remote, Manifest.Image expected) throws IOException, InterruptedException {
        if (verified.contains(file)) {
            return true;
        }
        if (!copies.containsKey(file) && !(hasSpace(remote.size()) && download(file, remote))) {
            LOG.warn(
                    "{} cannot spare the space for {} ({}), so it is downloaded once to be verified and again to be read. TMPDIR selects another directory",
                    directory,
                    file,
                    Sizes.human(remote.size()));
        }
        try (BlockDevice local = open(file)) {
            return Checksum.matches(local == null ? remote : Gate.readOnly(local), expected) && verified.add(file);
        }
    }

    /// Returns false if the file system has filled up.
    private boolean download(String file, Gate remote) throws IOException {
        ScratchFile scratch = new ScratchFile(directory, remote.size());
        try {
            Interruption.copy(new DeviceCopy(remote, scratch.gate(), remote.size(), COPY));
        } catch (IOException | RuntimeException e) {
            scratch.close();
            if (e instanceof BlockException failure && failure.kind() == BlockException.Kind.NO_SPACE) {
                return false;
            }
            throw e;
        }
        copies.put(file, new Copy(scratch, remote.size(), new AtomicInteger(1)));
        return true;
    }

    /// Opens the copy of an image, or returns null if there is none. The caller closes the result once.
    @Nullable
    BlockDevice open(String file) throws IOException {
        Copy copy = copies.get(file);
        if (copy == null) {
            return null;
        }
        copy.users().incrementAndGet();
        return new FilterDevice(RawDevice.window(copy.file().gate(), 0, copy.bytes())) {
            @Override
            public String description() {
                return file;
            }

            @Override
            public void close() {
                copy.release();
            }
        };
    }

    /// Frees each copy as soon as it is no longer open.
    @Override
    public void close() {
        copies.values().forEach(Copy::release);
        copies.clear();
    }
}
