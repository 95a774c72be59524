package dev.lockstep.colo.store;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.AtomicMoveNotSupportedException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Optional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Reads and writes the files that hold the slots of a [StateFile].
final class SlotFiles {
    static final int COUNT = 2;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private SlotFiles() {}

    /// Returns the file in which a new slot is written before it gets its name.
    static Path temporary(Path path) {
        return path.resolveSibling(path.getFileName() + ".tmp");
    }

    /// Durably overwrites or creates a slot of the state file at `path`.
    static void write(Path path, Path slot, byte[] bytes) throws IOException {
        if (!Files.exists(slot)) {
            create(temporary(path), slot, bytes);
            return;
        }
        try (FileChannel channel = FileChannel.open(slot, StandardOpenOption.WRITE)) {
            writeFully(channel, bytes);
            channel.truncate(bytes.length);
            channel.force(false);
        }
    }

    private static void writeFully(FileChannel channel, byte[] bytes) throws IOException {
        ByteBuffer buffer = ByteBuffer.wrap(bytes);
        while (buffer.hasRemaining()) {
            channel.write(buffer, buffer.position());
        }
    }

    /// Creates a slot atomically.
    private static void create(Path temporary, Path slot, byte[] bytes) throws IOException {
        try (FileChannel channel = FileChannel.open(SideFiles.createIfMissing(temporary), StandardOpenOption.WRITE)) {
            writeFully(channel, bytes);
            channel.truncate(bytes.length);
            channel.force(true);
        }
        try {
            AtomicFile.rename(temporary, slot);
        } catch (AtomicMoveNotSupportedException e) {
            throw new IOException("its file system cannot rename atomically", e);
        }
    }

    /// Reads the newest intact slot. Its record is open if the other slot is damaged or missing.
    static Optional<Slot> newest(Path path) throws IOException {
        Optional<Slot> newest = Optional.empty();
        boolean damaged = false;
        for (int index = 0; index < COUNT; index++) {
            Path file = StateFile.slot(path, index);
            byte[] bytes;
            try {
                bytes = read(file);
            } catch (NoSuchFileException e) {
                continue;
            }
            Optional<Slot> slot = Slot.decode(bytes);
            damaged |= slot.isEmpty();
            if (slot.isPresent()
                    && (newest.isEmpty() || slot.get().sequence() > newest.get().sequence())) {
                newest = slot;
            }
        }
        if (damaged && newest.isEmpty()) {
            throw new IOException(("state file %s is damaged in both slots, so the state of this disk is"
                            + " unknown; restore %s.0 and %s.1, or remove them and run a full resync")
                    .formatted(path, path.getFileName(), path.getFileName()));
        }
        boolean suspect = damaged || (newest.isPresent() && isAlone(path, newest.get()));
        return suspect ? newest.map(Slot::opened) : newest;
    }

    /// Whether the slot that was written before this one is missing.
    private static boolean isAlone(Path path, Slot slot) {
        return slot.sequence() > 1 && !Files.exists(StateFile.slot(path, (int) (slot.sequence() % COUNT)));
    }

    /// Reads at most one byte more than a slot's size, which is enough to detect an oversized file. A slot that the
    /// drive cannot read has no bytes, and so counts as damaged.
    private static byte[] read(Path file) throws IOException {
        try (FileChannel channel = FileChannel.open(file, StandardOpenOption.READ)) {
            ByteBuffer buffer = ByteBuffer.allocate(Slot.BYTES_MAX + 1);
            try {
                while (buffer.hasRemaining() && channel.read(buffer) >= 0) {
                    // Reads until the end or the limit.
                }
            } catch (IOException e) {
                LOG.warn("state file {} cannot be read: {}", file, FileErrors.reason(e));
                return new byte[0];
            }
            buffer.flip();
            byte[] bytes = new byte[buffer.remaining()];
            buffer.get(bytes);
            return bytes;
        }
    }
}
