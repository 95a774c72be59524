package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;

/// A quorum's child and its state file, on a drive of their own. Thread-safe.
///
/// The data is in memory. The real files only give the child its identity and the state its lock.
final class SimulatedChild implements ChildSource, Abortable {
    final Path path;
    final SimulatedDrive drive;
    final SimulatedFile image;
    final SimulatedFile state;
    final AtomicLong reconnections = new AtomicLong();

    /// @param requestsLeft how many changes and flushes all drives accept before the process counts as killed
    SimulatedChild(Path path, long size, AtomicLong requestsLeft, Duration longestHang) throws IOException {
        this.path = Files.createFile(path).toRealPath();
        drive = new SimulatedDrive(path.getFileName().toString(), requestsLeft);
        drive.limitHangs(longestHang);
        image = drive.sparseFile(size);
        state = drive.preallocatedFile(1 << 20);
        Files.setLastModifiedTime(path, FileTime.fromMillis(0));
    }

    /// Puts in an empty drive.
    void exchange() throws IOException {
        image.erase();
        state.erase();
        Path fresh = Files.setLastModifiedTime(Files.createFile(path.resolveSibling("new")), FileTime.fromMillis(0));
        Files.move(fresh, path, StandardCopyOption.REPLACE_EXISTING);
        Files.deleteIfExists(Path.of(path + StateCopy.SUFFIX));
    }

    /// Opens a quorum whose upkeep the test runs itself.
    static QuorumDevice quorum(QuorumSettings settings, List<SimulatedChild> drives) throws BlockException {
        return new QuorumDevice("q", settings, List.copyOf(drives), _ -> {}, (file, real) -> {
            real.close();
            SimulatedChild child = drives.stream()
                    .filter(it -> file.toString().equals(it.path + StateCopy.SUFFIX))
                    .findFirst()
                    .orElseThrow();
            return child.state.open();
        });
    }

    @Override
    public String name() {
        return path.getFileName().toString();
    }

    @Override
    public Path file() {
        return path;
    }

    @Override
    public QuorumChild open() throws BlockException {
        SimulatedFile handle = image.open();
        handle.read(0, ByteBuffer.allocate(0));
        return new QuorumChild(name(), new Gate(handle));
    }

    @Override
    public boolean close() {
        return true;
    }

    @Override
    public Abortable remote() {
        return this;
    }

    @Override
    public void abort(BlockException cause) {
        drive.reset();
    }

    @Override
    public long reconnections() {
        return reconnections.get();
    }
}
