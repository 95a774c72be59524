package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.ChecksumArea;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// A host that runs the quorum's server, with the drive of its state directory. Thread-safe.
///
/// The directory is real, so that the server makes real hard links. A file there has only the number of a
/// [HistoryStateFile].
final class HistoryHost {
    final SimulatedDrive drive;
    final Path directory;

    private final List<HistoryStateFile> files = new CopyOnWriteArrayList<>();

    /// @param requestsLeft how many changes and flushes all drives accept before the quorum's process counts as killed
    HistoryHost(Path directory, AtomicLong requestsLeft) throws IOException {
        this.directory = Files.createDirectory(directory);
        drive = new SimulatedDrive(directory.getFileName().toString(), requestsLeft);
    }

    /// Returns the simulated file that a real one stands for, or null if that does not exist.
    @Nullable
    HistoryStateFile find(Path path) throws IOException {
        return Files.exists(path) ? files.get(Integer.parseInt(Files.readString(path))) : null;
    }

    /// Returns the site of a file of the server.
    ImageSite site(Path path) {
        return new ImageSite() {
            @Override
            public Report inspect(boolean syncs) {
                return Report.NOTHING;
            }

            @Override
            public @Nullable BlockDevice readState() throws IOException {
                HistoryStateFile file = find(path);
                return file == null ? null : file.openIfExists();
            }

            @Override
            public BlockDevice openState(long bytes) throws IOException {
                HistoryStateFile file = find(path);
                return file == null ? create(path) : file.openOrCreate();
            }

            @Override
            public BlockDevice checksumsOf(BlockDevice open) {
                return new ChecksumArea(new Gate(open));
            }

            @Override
            public void deleteState() throws IOException {
                Files.delete(path);
            }

            @Override
            public String toString() {
                return path.toString();
            }
        };
    }

    private BlockDevice create(Path path) throws IOException {
        var file = new HistoryStateFile(drive);
        BlockDevice open = file.openOrCreate();
        files.add(file);
        Files.writeString(path, String.valueOf(files.indexOf(file)));
        return open;
    }

    @Override
    public String toString() {
        return drive.name();
    }
}
