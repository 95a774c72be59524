package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.WriteOnlyCapable;
import dev.lockstep.block.quorum.state.ChecksumArea;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.OpenChild;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// A quorum's child and its state file, on a drive of their own. Thread-safe.
///
/// The data is in memory. The real file only gives the child its identity and its time.
final class SimulatedChild implements ChildSource, Abortable {
    enum Kind {
        FILE,
        /// A block device that only its path identifies.
        DEVICE,
        /// An export of another program, whose client reconnects by itself.
        EXPORT,
        /// An export of Lockstep, which has an identity and a state file.
        SERVED
    }

    final Kind kind;
    final Path path;
    final SimulatedDrive drive;
    final SimulatedFile image;
    final SimulatedFile state;
    final AtomicLong reconnections = new AtomicLong();

    private final AtomicLong openings = new AtomicLong();

    /// The child whose image is found under this one's name, unless that is a file.
    volatile SimulatedChild actual = this;

    /// Whether the quorum takes the image for a regular file, and not for one that may be larger than the disk.
    volatile boolean isResizable;

    volatile boolean hasState;

    volatile boolean isEncrypted;

    /// Whether the quorum takes an export for a COLO replica.
    volatile boolean isWriteOnly;

    /// Runs before the state file is locked.
    volatile Runnable onLock = () -> {};

    /// Whether an export answers no request, as if its connection were lost.
    volatile boolean isCutOff;

    /// Whether an export fails each flush, and still returns the unflushed data.
    volatile boolean failsFlush;

    /// Reads of a sector or more fail if they include one of these bytes. A local child must be opened afterwards.
    volatile RangeSet unreadable = new RangeSet();

    /// The children that this one can open by their definitions. While it is empty, the child has no definition.
    volatile List<SimulatedChild> siblings = List.of();

    /// @param requestsLeft how many changes and flushes all drives accept before the process counts as killed
    SimulatedChild(Kind kind, Path path, long size, AtomicLong requestsLeft, Duration longestHang) throws IOException {
        this.kind = kind;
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
        copyFile();
        hasState = false;
    }

    /// Gives the file another identity.
    void copyFile() throws IOException {
        Path fresh = Files.setLastModifiedTime(Files.createFile(path.resolveSibling("new")), FileTime.fromMillis(0));
        Files.move(fresh, path, StandardCopyOption.REPLACE_EXISTING);
    }

    /// Opens a quorum whose upkeep the test runs itself.
    static QuorumDevice quorum(QuorumSettings settings, List<SimulatedChild> drives) throws BlockException {
        return quorum(settings, drives, site -> site);
    }

    /// @param named returns the site of the file that the option `state` names
    static QuorumDevice quorum(QuorumSettings settings, List<SimulatedChild> drives, UnaryOperator<ImageSite> named)
            throws BlockException {
        return new QuorumDevice("q", settings, List.copyOf(drives), _ -> {}, named);
    }

    @Override
    public @Nullable ImageSite site() {
        return kind == Kind.EXPORT ? null : actual.new Site();
    }

    private final class Site implements ImageSite {
        @Override
        public Report inspect(boolean syncs) throws IOException {
            return kind == Kind.DEVICE
                    ? new Report(FileVersion.UNKNOWN, name(), Set.of())
                    : LocalSite.of(path).inspect(false);
        }

        @Override
        public @Nullable BlockDevice readState() {
            return hasState ? state.open() : null;
        }

        @Override
        public BlockDevice openState(long bytes) {
            onLock.run();
            hasState = true;
            return state.open();
        }

        @Override
        public BlockDevice checksumsOf(BlockDevice open) {
            return new ChecksumArea(new Gate(open));
        }

        @Override
        public void deleteState() {
            state.erase();
            hasState = false;
        }

        @Override
        public String toString() {
            return LocalSite.beside(path).toString();
        }
    }

    @Override
    public String name() {
        return path.getFileName().toString();
    }

    @Override
    public Path file() {
        return switch (kind) {
            case FILE -> path;
            case DEVICE -> Path.of(path + ".device");
            case EXPORT, SERVED -> null;
        };
    }

    @Override
    public boolean isEncrypted() {
        return isEncrypted;
    }

    @Override
    public boolean hasLastingName() {
        return true;
    }

    @Override
    public String definition() {
        return siblings.isEmpty() ? "" : name();
    }

    @Override
    public ChildSource sibling(String definition) {
        return siblings.stream()
                .filter(it -> it.name().equals(definition))
                .findFirst()
                .orElseThrow();
    }

    @Override
    public ChildSource redefine(String definition) {
        return sibling(definition);
    }

    @Override
    public OpenChild open() throws BlockException {
        Gate gate = new Gate(file() == null || !unreadable.isEmpty() ? new Connection() : actual.image.open());
        gate.read(0, ByteBuffer.allocate(1));
        return new OpenChild(name() + "#" + openings.incrementAndGet(), gate);
    }

    /// An open image, which is opened again after each of the [#reconnections].
    private final class Connection implements BlockDevice, WriteOnlyCapable {
        private SimulatedFile handle = actual.image.open();
        private long number = reconnections.get();

        private synchronized SimulatedFile handle() throws BlockException {
            if (isCutOff) {
                throw new BlockException(BlockException.Kind.GONE, "the connection is lost");
            }
            if (number != reconnections.get()) {
                number = reconnections.get();
                handle = actual.image.open();
            }
            return handle;
        }

        @Override
        public String description() {
            return name();
        }

        @Override
        public boolean isWriteOnly() {
            return isWriteOnly;
        }

        @Override
        public long size() {
            return image.size();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            if (target.remaining() >= 512 && unreadable.intersects(offset, offset + target.remaining())) {
                throw new BlockException(BlockException.Kind.IO, "the drive has failed");
            }
            handle().read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            handle().write(offset, source, flags);
        }

        @Override
        public void flush() throws BlockException {
            if (failsFlush) {
                throw new BlockException(BlockException.Kind.IO, "the drive has failed");
            }
            handle().flush();
        }
    }

    @Override
    public boolean close() {
        return true;
    }

    @Override
    public @Nullable Abortable remote() {
        return isResizable ? null : this;
    }

    @Override
    public void abort(BlockException cause) {
        drive.reset();
    }

    @Override
    public @Nullable BlockException disconnection() {
        return isCutOff ? new BlockException(BlockException.Kind.GONE, "the connection is lost") : null;
    }

    @Override
    public long reconnections() {
        return reconnections.get();
    }
}
