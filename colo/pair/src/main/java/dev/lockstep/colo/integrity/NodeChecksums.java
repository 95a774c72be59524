package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.checksum.ChecksumCache;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.file.TruncationGuard;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.store.ChecksumVersion;
import dev.lockstep.colo.store.StateFile;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The checksums of a node's disk, in the file `STATE.crc`. `STATE.bad` has a copy of its bad blocks. Thread-safe.
///
/// The filter lies directly on the image and lives as long as the node, so it sees every request in either role. A pair
/// has [ChecksumMarks] above it. The methods that use the state file run at the start, or between two stores.
public final class NodeChecksums implements AutoCloseable {
    /// The system property that turns checksums off, for measurements.
    private static final String PROPERTY = "lockstep.checksums";

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Path path;
    private final Path badBlocks;
    private final Path marksFile;
    private final PairNodes nodes;
    private final StateFile stateFile;
    private final Consumer<ChecksumDevice> onOpen;
    private final Supplier<List<Extent>> marks;

    /// Held while the filter is opened, closed or maintained.
    private final Semaphore busy = new Semaphore(1, true);

    /// Keeps the requests of each [CheckedReader] apart from a resize, which moves the disks and their checksums.
    final RangeLock layout = new RangeLock(BLOCK_BYTES);

    private record Open(ChecksumDevice device, Gate file) {}

    private volatile @Nullable Open open;
    private volatile Gate disk;

    /// The edge below the filter, which carries every change of the image.
    private volatile Gate image;

    /// Null on a member, and without checksums.
    private volatile @Nullable ChecksumMarks pairMarks;

    /// Whether the image may have been changed after a crash, and has not been in sync since.
    public volatile boolean mayBeTampered;

    /// Whether a pair's disk may have been changed before the start, and the node has neither served nor been in sync.
    private volatile boolean isUnconfirmed;

    /// Whether a member has started with unsettled blocks, and has not been reconciled since.
    private volatile boolean hasStartedUnsettled;

    private volatile @Nullable ChecksumWarning warning;
    private volatile boolean abandoned;
    private volatile boolean failing;

    /// The options of the node that concern its checksums.
    ///
    /// @param state the path of the state file
    /// @param isMember whether the node has a member's name
    /// @param isForcedPrimary whether the operator starts the node as the primary with `--force`
    /// @param syncsFully whether the operator starts the node with `--sync full`
    public record Settings(Path state, boolean isMember, boolean isForcedPrimary, boolean syncsFully) {}

    /// Opens the checksums. [#start] follows.
    ///
    /// @param marks returns the ranges that a member's write-intent bitmap marks
    /// @param onOpen receives each new filter before its first request
    public NodeChecksums(
            Settings settings,
            PairNodes nodes,
            StateFile stateFile,
            Supplier<List<Extent>> marks,
            Consumer<ChecksumDevice> onOpen)
            throws IOException {
        this.path = StateFile.checksums(settings.state());
        this.badBlocks = StateFile.badBlocks(settings.state());
        this.nodes = nodes;
        this.stateFile = stateFile;
        this.marks = marks;
        this.onOpen = onOpen;
        this.marksFile = StateFile.checksumMarks(settings.state());
        boolean isEnabled = !"false".equals(System.getProperty(PROPERTY));
        image = new Gate(nodes.disk());
        disk = isEnabled ? new Gate(image) : image;
        if (isEnabled) {
            checkReaders();
            open(
                    !settings.isMember() && !hasMembers(stateFile.enrolment()),
                    settings.isForcedPrimary() && settings.syncsFully());
            if (mayBeTampered && settings.isForcedPrimary()) {
                acceptChanges();
            }
        }
    }

    private void checkReaders() {
        nodes.filterUsers((edge, own) -> new CheckedReader(edge, own, nodes, this));
    }

    private static boolean hasMembers(Optional<Enrolment> enrolment) {
        return enrolment.flatMap(Enrolment::membership).isPresent();
    }

    /// Returns the disk, through the filter if there is one.
    public Gate disk() {
        return disk;
    }

    /// Returns the edge below the filter, for a mirror of the image.
    public Gate image() {
        return image;
    }

    /// Returns the edge to the checksum file, for a mirror of it.
    public Optional<Gate> file() {
        return Optional.ofNullable(open).map(Open::file);
    }

    /// Whether [#disk] leads through the filter. That stays true after [#close], when it fails every request.
    boolean checksReads() {
        return disk.device() instanceof ChecksumDevice || disk.device() instanceof ChecksumMarks;
    }

    public Optional<ChecksumDevice> device() {
        return Optional.ofNullable(open).map(Open::device);
    }

    /// Applies the marks that a crash has left. The write-intent bitmap is open.
    ///
    /// @param lastMarks receives the ranges in which a pair's last run may have written recently
    public void start(IoConsumer<List<Extent>, BlockException> lastMarks) throws IOException {
        ChecksumMarks own = pairMarks;
        Open current = open;
        if (own != null) {
            own.start(lastMarks);
        } else if (current != null) {
            current.device.useMarks(marks);
            hasStartedUnsettled = current.device.isUnsettled(0, current.device.size());
        }
    }

    /// Receives each state of the node. It does not block.
    public void installed(ReplicaState node) {
        if (node.inSync()) {
            mayBeTampered = false;
        }
        if (hasStartedUnsettled && node.isReconciled()) {
            hasStartedUnsettled = false;
            if (node.role() == Role.PRIMARY
                    && node.members().stream().filter(MemberStatus::promotable).count() == 1) {
                warning = new ChecksumWarning(
                        "after a crash or a failed write, the only replica in sync has accepted its recently"
                                + " written regions unchecked; if its drive is suspect, check the guest's data",
                        /* disabled= */ false);
            }
        }
        if (isUnconfirmed && node.role() == Role.PRIMARY && node.state() != State.WAITING) {
            // The peer could undo only those parts of a change that have checksums, and would leave a mixture.
            device().ifPresent(ChecksumDevice::allowModifications);
        }
        if (node.state() == State.RUNNING) {
            isUnconfirmed = false;
        } else if (isUnconfirmed && servesWithoutWitness(node)) {
            // The peer must not undo a change that clients may have read.
            isUnconfirmed = false;
            device().ifPresent(ChecksumDevice::uncheckUnsettled);
        }
    }

    private static boolean servesWithoutWitness(ReplicaState node) {
        return node.role() == Role.PRIMARY
                && node.state() != State.WAITING
                && node.session().filter(node::mayRepairFrom).isEmpty();
    }

    /// Clears those marks of a pair that are no longer needed.
    public void sweepMarks() {
        boolean _ = maintain(_ -> {
            ChecksumMarks own = pairMarks;
            if (own != null) {
                own.sweep();
            }
        });
    }

    public Optional<ChecksumMarks> pairMarks() {
        return Optional.ofNullable(pairMarks);
    }

    /// Leaves the marking to the write-intent bitmap, before a pair stores its first membership record.
    public void beforeStore(Optional<Enrolment> enrolment) throws IOException {
        ChecksumMarks own = pairMarks;
        Open current = open;
        if (own == null || current == null || !hasMembers(enrolment)) {
            return;
        }
        busy.acquireUninterruptibly();
        try (Closeable _ = busy::release) {
            own.delete();
            pairMarks = null;
            // A member settles without a comparison, which would make damage trusted.
            current.device.uncheckUnsettled();
            current.device.setSettlesByComparison(false);
            current.device.flush();
            start(_ -> {});
        }
    }

    /// Returns the marks for a pair's new filter; null for a member's.
    private @Nullable ChecksumMarks newMarks(ChecksumDevice device, boolean isPair) {
        device.setSettlesByComparison(isPair);
        return isPair ? new ChecksumMarks(device, marksFile) : null;
    }

    /// Whether another program may have changed a pair's images in a way that the state file does not show.
    /// Storage without a modification time counts as unchanged, unless the operator forces a full resync from it.
    private boolean mayHaveChanged(ChecksumMarks own, boolean isForcedSource) {
        return (isForcedSource && nodes.hasUntimedStorage())
                || !own.explainsModification(Math.max(stateFile.modifiedMillis(), nodes.dependenciesModifiedMillis()));
    }

    private void open(boolean isPair, boolean isForcedSource) throws IOException {
        // A new member's bitmap says nothing about the checksums that the node has kept in a pair.
        boolean mayBeValid = isPair || hasMembers(stateFile.enrolment());
        Gate file = null;
        disk.drain();
        try {
            file = new Gate(openFile());
            ChecksumDevice device = ChecksumDevice.open(image, file, badBlocks, ChecksumCache.SHARED);
            ChecksumMarks own = newMarks(device, isPair);
            if (!mayBeValid
                    || !device.hadHeader()
                    || !stateFile.vouchesForChecksums(new ChecksumVersion(device.label(), device.serial()))) {
                loadBadBlocks(device);
                if (stateFile.record().isPresent() && !device.badBlocks().isEmpty()) {
                    device.acceptChanges();
                } else {
                    device.invalidate(0);
                }
            } else if (own != null) {
                if (mayHaveChanged(own, isForcedSource)) {
                    device.unsettle();
                }
                // An earlier start may have found the change.
                isUnconfirmed = device.isWhollyUnsettled();
                mayBeTampered = own.predatesRestore(stateFile);
            }
            device.setLabel(stateFile.sequence());
            device.sync();
            stateFile.maintainChecksums(
                    () -> device().map(ChecksumDevice::serial).orElse(0L));
            onOpen.accept(device);
            disk.replace(own == null ? device : own);
            pairMarks = own;
            open = new Open(device, file);
        } catch (IOException e) {
            if (file != null) {
                file.device().close();
            }
            // A replica on a full file system must start, so that its clients can discard data.
            if (mayBeValid
                    && stateFile.vouchesForChecksums(new ChecksumVersion(stateFile.sequence(), Long.MAX_VALUE))) {
                throw new IOException(
                        "cannot open the checksums: %s; check the drive, or delete %s to have them computed again"
                                .formatted(e.getMessage(), path),
                        e);
            }
            failing = true;
            String text =
                    "reads are not checked, because the checksums cannot be opened: %s; free space or repair the drive, and restart Lockstep on this host"
                            .formatted(e.getMessage());
            warning = new ChecksumWarning(text, /* disabled= */ true);
            LOG.warn("{}: {}", nodes.pair(), text);
        } finally {
            disk.open();
        }
    }

    /// If the copy is unreadable, the list in the header still protects the blocks that it names.
    private void loadBadBlocks(ChecksumDevice device) {
        try {
            device.loadBadBlocks();
        } catch (BlockException e) {
            LOG.warn("{}: only the bad blocks that {} lists are known: {}", nodes.pair(), path, e.getMessage());
        }
    }

    private FileDevice openFile() throws IOException {
        FileOptions options = FileOptions.of(path).with(FileOptions.Locking.OFF);
        if (Files.exists(path)) {
            PageCache.evict(path);
        } else {
            DirectorySync.parentOf(SideFiles.createIfMissing(path));
        }
        // A write behind a truncation would turn the missing checksums into those of zeroes.
        return TruncationGuard.guardingOnOpen(() -> FileDevice.open(options));
    }

    /// Returns what the checksums have shown; empty if the node is not meant to have any.
    public Optional<Integrity> integrity() {
        return device().map(ChecksumDevice::integrity)
                .or(() -> Optional.of(new Integrity(0, disk.size(), 0, List.of(), 0, 0))
                        .filter(_ -> failing));
    }

    /// Returns why damage may have gone unnoticed since the start, with the remedy. It does not block.
    public Optional<ChecksumWarning> warning() {
        return Optional.ofNullable(warning);
    }

    /// Runs a task if there is a filter, and returns false if the task has failed. The disk stays in service then.
    public boolean maintain(IoConsumer<ChecksumDevice, BlockException> task) {
        busy.acquireUninterruptibly();
        try {
            Open current = open;
            return current == null ? !abandoned : run(task, current);
        } finally {
            busy.release();
        }
    }

    private boolean run(IoConsumer<ChecksumDevice, BlockException> task, Open current) {
        try {
            task.run(current.device);
            failing = false;
        } catch (BlockException e) {
            if (!failing) {
                LOG.warn("{}: cannot update the checksums: {}", nodes.pair(), e.getMessage());
            }
            failing = true;
            reopenIfFailed(current);
        }
        return !failing;
    }

    /// A file whose sync has failed fails every further one.
    private void reopenIfFailed(Open current) {
        try {
            current.file.flush();
        } catch (BlockException _) {
            BlockDevice failed = current.file.device();
            current.file.drain();
            try {
                FileDevice reopened = openFile();
                boolean fits = reopened.size() == failed.size();
                if (fits) {
                    current.device.fileReopened();
                    current.file.replace(reopened);
                }
                (fits ? failed : reopened).close();
            } catch (IOException e) {
                LOG.debug("{}: cannot reopen the checksums: {}", nodes.pair(), e.getMessage());
            } finally {
                current.file.open();
            }
        }
    }

    /// Durably makes the disk unchecked from an offset on. No write is in flight.
    private void invalidate(long offset) throws BlockException {
        Open current = open;
        if (current != null) {
            current.device.invalidate(offset);
            current.device.sync();
        }
    }

    /// Durably makes the disk unchecked, because it has been changed by other means.
    public void acceptChanges() throws BlockException {
        Open current = open;
        if (current != null) {
            current.device.acceptChanges();
        }
    }

    /// See [ChecksumDevice#repeatFailedWrite].
    public void repeatFailedWrite() throws BlockException {
        Open current = open;
        if (current != null) {
            current.device.repeatFailedWrite();
        }
    }

    /// Resizes a disk together with its checksums. The data path is closed.
    public void resize(String name, long bytes) throws IOException {
        PairNodes.Part part = nodes.part(name);
        long end = part.offset() + part.edge().size();
        Gate before = nodes.disk();
        long bytesBefore = before.size();
        busy.acquireUninterruptibly();
        try (Closeable _ = busy::release;
                var _ = layout.exclusive(0, Math.max(bytesBefore, bytes))) {
            try {
                nodes.surplus.resize(name, bytes);
            } finally {
                if (!before.equals(nodes.disk()) || before.size() < bytesBefore) {
                    rearrange(
                            Math.min(end, part.offset() + bytes),
                            end,
                            nodes.disk().size() - bytesBefore);
                } else if (image.remeasure() > bytesBefore) {
                    long _ = disk.remeasure();
                    invalidate(bytesBefore);
                    start(_ -> {});
                }
            }
        }
    }

    /// Follows a smaller disk, or a new concatenation of several. It is unchecked, but its bad blocks stay bad: those
    /// before `keptEnd` in place, and those from `movedFrom` on at their new offsets.
    private void rearrange(long keptEnd, long movedFrom, long movedBy) throws IOException {
        Open last = open;
        image = new Gate(nodes.disk());
        disk = new Gate(image);
        if (last == null) {
            return;
        }
        checkReaders();
        ChecksumMarks lastMarks = pairMarks;
        if (lastMarks != null) {
            lastMarks.close();
        }
        last.device.close();
        ChecksumDevice device = ChecksumDevice.open(image, last.file, badBlocks, ChecksumCache.SHARED);
        onOpen.accept(device);
        open = new Open(device, last.file);
        ChecksumMarks own = newMarks(device, lastMarks != null);
        pairMarks = own;
        disk = new Gate(own == null ? device : own);
        device.invalidate(0);
        for (Extent bad : last.device.badBlocks()) {
            long split = Math.clamp(Math.ceilDiv(movedFrom, BLOCK_BYTES) * BLOCK_BYTES, bad.offset(), bad.end());
            if (bad.offset() < keptEnd) {
                device.markLost(bad.offset(), Math.min(bad.end(), keptEnd) - bad.offset(), _ -> 0);
            }
            if (split < bad.end()) {
                device.markLost(split + movedBy, bad.end() - split, _ -> 0);
            }
        }
        start(_ -> {});
    }

    /// Makes [#close] store nothing, as if the process had been killed.
    public void abandon() {
        abandoned = true;
    }

    /// Stores the checksums. After a failure, the next start treats the stop as a crash. The data path is closed.
    @Override
    public void close() throws IOException {
        busy.acquireUninterruptibly();
        Open last = open;
        boolean isClean = !abandoned;
        abandoned = true;
        open = null;
        busy.release();
        if (last == null) {
            return;
        }
        disk.fail(new BlockException(BlockException.Kind.GONE, "this node has stopped"));
        try (BlockDevice _ = last.file.device();
                ChecksumMarks _ = pairMarks;
                ChecksumDevice device = last.device) {
            if (isClean) {
                device.setLabel(stateFile.sequence());
                device.stop();
                pairMarks().ifPresent(ChecksumMarks::touch);
            }
        } catch (BlockException e) {
            LOG.warn("{}: cannot store the checksums: {}", nodes.pair(), e.getMessage());
        }
    }
}
