package dev.lockstep.block.checksum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.checksum.BlockLedger.Trust;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A copy of an image's bad blocks, which outlasts the checksum file. It has the format of a [ChecksumHeader], and
/// exists only while there are bad blocks. One thread at a time may use it.
final class BadBlockFile {
    private static final Logger LOG = LoggerFactory.getLogger(BadBlockFile.class);

    private final Path path;

    /// What this object has made durable; null before the first update, and after a failed one.
    private @Nullable ChecksumHeader stored;

    private boolean isFailing;

    BadBlockFile(Path path) {
        this.path = path;
    }

    /// Reads the copy; empty if it is missing or not intact.
    Optional<ChecksumHeader> read() throws BlockException {
        if (Files.notExists(path)) {
            return Optional.empty();
        }
        try (FileDevice file = open()) {
            return ChecksumHeader.read(HostFile.ofData(new Gate(file)));
        } catch (BlockException e) {
            throw new BlockException(
                    e.kind(),
                    "cannot read the list of lost blocks (%s); delete %s to accept the data in those blocks"
                            .formatted(e.getMessage(), path),
                    e);
        }
    }

    /// Durably stores the bad blocks of a header. A failure is only logged, because a full file system must not fail a
    /// flush. The next call then tries again.
    void update(ChecksumHeader header) {
        Map<Entry, List<Run>> faults = new EnumMap<>(header.entries());
        faults.replaceAll((entry, runs) -> BlockLedger.FAULTS.contains(entry) ? runs : List.of());
        ChecksumHeader next = new ChecksumHeader(0, 0, 0, false, false, false, Trust.NONE, faults, header.wrongData());
        if (next.equals(stored)) {
            return;
        }
        boolean isFirst = stored == null;
        stored = null;
        try {
            boolean hasFaults = faults.values().stream().anyMatch(runs -> !runs.isEmpty());
            boolean changesDirectory =
                    hasFaults ? (write(next) || isFirst) : FileCalls.call(() -> Files.deleteIfExists(path));
            if (changesDirectory || isFailing) {
                DirectorySync.parentOf(path);
            }
            stored = next;
        } catch (IOException e) {
            if (!isFailing) {
                LOG.warn("cannot update {}, the copy of the list of bad blocks: {}", path, FileErrors.reason(e));
            }
        }
        isFailing = stored == null;
    }

    /// Returns whether the file had to be created.
    private boolean write(ChecksumHeader header) throws IOException {
        boolean isNew = Files.notExists(path);
        if (isNew) {
            FileCalls.run(() -> SideFiles.createIfMissing(path));
        }
        try (FileDevice file = open()) {
            header.write(HostFile.ofData(new Gate(file)));
        }
        return isNew;
    }

    private FileDevice open() throws BlockException {
        return FileDevice.open(FileOptions.of(path).with(FileOptions.Locking.OFF));
    }
}
