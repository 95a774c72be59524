package dev.lockstep.repagent.agent;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Repeats the label of a write-intent bitmap beside it, as a decimal number. A bitmap with a lower label is an older
/// copy, which the hub cannot notice if it has been away since that copy was made.
final class LabelFile {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private final Path file;

    LabelFile(Path log) {
        file = Path.of(log + ".label");
    }

    /// Returns 0 if the file is missing or damaged, as after an upgrade or a move to another host.
    long read() {
        try {
            return Long.parseLong(FileCalls.call(() -> Files.readString(file)).strip());
        } catch (IOException | NumberFormatException _) {
            return 0;
        }
    }

    /// Stores a label that is durable in the bitmap. A full drive does not keep the guest from starting.
    void write(long label) {
        try {
            FileCalls.run(() -> Files.writeString(SideFiles.createIfMissing(file), label + "\n"));
            DirectorySync.withMetadata(file);
        } catch (IOException e) {
            LOG.warn("cannot write {}, so a restored bitmap may go unnoticed: {}", file, FileErrors.reason(e));
        }
    }
}
