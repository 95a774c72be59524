package dev.lockstep.colo.node;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Closer;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.job.GateMirror;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.disk.ReplicaCopy;
import dev.lockstep.colo.integrity.NodeChecksums;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.store.DirectoryCopy;
import dev.lockstep.colo.store.StateFile;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.LongConsumer;
import org.jspecify.annotations.Nullable;

/// Copies the directory of a running member, on a thread of its own.
///
/// The image and the checksum file are mirrored, and the sealed segments of the journal are copied ahead. What is left
/// for [#finish] does not grow with the disk's data. The new image is raw.
final class ReplicaMirror implements ReplicaCopy {
    /// The most that [#finish] copies of the journal: an open segment, and one that has just been sealed.
    private static final long FINAL_BYTES_MAX = 320 << 20;

    private static final long PASS_INTERVAL_MILLIS = 500;

    private final NodeExecutor node;
    private final Nodes.CopySetup setup;
    private final LongConsumer rateLimit;
    private final Path partialImage;
    private final Path state;
    private final List<GateMirror> mirrors = new CopyOnWriteArrayList<>();
    private final List<FileDevice> targets = new CopyOnWriteArrayList<>();

    /// Released by [#finish] and [#close].
    private final CountDownLatch ending = new CountDownLatch(1);

    private final Thread thread;
    private volatile boolean isReady;
    private volatile boolean isClosed;
    private volatile boolean isComplete;
    private volatile @Nullable IOException failure;

    /// @param rateLimit receives the size of each write of the first pass, and may block
    ReplicaMirror(NodeExecutor node, Nodes.CopySetup setup, LongConsumer rateLimit) {
        this.node = node;
        this.setup = setup;
        this.rateLimit = rateLimit;
        partialImage = setup.image().resolveSibling(setup.image().getFileName() + ".partial");
        state = setup.image().resolveSibling(setup.sourceState().getFileName());
        thread = Thread.ofPlatform().daemon().name("colo-mirror").unstarted(this::run);
    }

    ReplicaMirror start() {
        thread.start();
        return this;
    }

    private void run() {
        try (Closer resources = new Closer()) {
            DirectoryCopy files = follow(resources);
            if (!isClosed) {
                complete(files);
            }
        } catch (IOException e) {
            failure = new IOException(FileErrors.reason(e), e);
        } catch (InterruptedException | RuntimeException e) {
            failure = new IOException(e.toString(), e);
        }
    }

    /// Makes the first copy, and keeps it close to the replica until [#ending].
    private DirectoryCopy follow(Closer resources) throws IOException, InterruptedException {
        SpaceGuard guard = bytes -> {
            requireOpen();
            setup.space().admit(bytes);
        };
        SpaceGuard limited = bytes -> {
            rateLimit.accept(bytes);
            guard.admit(bytes);
        };
        NodeChecksums checksums = node.checksums();
        mirror(checksums.image(), partialImage, this::salvage, limited, resources);
        Optional<Gate> checksumFile = checksums.file();
        if (checksumFile.isPresent()) {
            GateMirror.Salvage pages = (offset, page, cause) ->
                    checksums.device().orElseThrow(() -> cause).salvageFilePage(offset, page);
            mirror(checksumFile.get(), StateFile.checksums(state), pages, limited, resources);
        }
        Path source = setup.sourceState();
        DirectoryCopy files = new DirectoryCopy(
                source.resolveSibling(""),
                state.resolveSibling(""),
                file -> !file.equals(source)
                        && !String.valueOf(file.getFileName())
                                .startsWith(String.valueOf(setup.sourceImage().getFileName()))
                        && !(checksumFile.isPresent() && file.equals(StateFile.checksums(source))),
                () -> isClosed);
        long _ = files.copySealed(limited);
        do {
            // The replica must not stop while this pass waits for the target.
            isReady = false;
            guard.admit(0);
            long leftBytes = files.copySealed(guard);
            for (GateMirror mirror : mirrors) {
                mirror.catchUp(guard);
            }
            flush();
            isReady = leftBytes <= FINAL_BYTES_MAX;
        } while (!ending.await(PASS_INTERVAL_MILLIS, TimeUnit.MILLISECONDS) && !isOrphaned());
        return files;
    }

    /// Whether the node has been stopped, and neither [#finish] nor [#close] follows.
    private boolean isOrphaned() throws InterruptedException {
        if (node.actor().isEnded() && !ending.await(1, TimeUnit.MINUTES)) {
            close();
        }
        return node.actor().isEnded() && ending.getCount() == 0;
    }

    private void mirror(Gate source, Path file, GateMirror.Salvage salvage, SpaceGuard guard, Closer resources)
            throws BlockException {
        requireOpen();
        FileDevice target =
                resources.add(FileDevice.create(FileOptions.of(file).with(FileOptions.Discard.UNMAP), source.size()));
        targets.add(target);
        GateMirror mirror = new GateMirror(source, target, salvage);
        mirrors.add(mirror);
        resources.add(() -> {
            mirror.cancel(cancelled());
            mirror.remove();
        });
        mirror.copyAll(guard);
    }

    /// Reads an unreadable block through the checksums, which repair it or record it as bad. A bad block is copied as
    /// zeroes, which its checksum then rejects.
    private void salvage(long offset, ByteBuffer block, BlockException cause) throws BlockException {
        ChecksumDevice checksums = node.checksums().device().orElseThrow(() -> cause);
        try {
            node.checksums().disk().read(offset, block.duplicate());
        } catch (BlockException e) {
            if (!BadBlock.isCauseOf(e)
                    || checksums.isUnsettled(offset, 1)
                    || checksums.unchecked().stream().anyMatch(it -> it.offset() <= offset && offset < it.end())) {
                throw e;
            }
            Zeroes.put(block);
        }
    }

    private void flush() throws BlockException {
        for (FileDevice target : targets) {
            target.flush();
        }
    }

    private void complete(DirectoryCopy files) throws IOException {
        if (!node.actor().isEnded()
                || !isSynced()
                || node.damage().unrepaired().isPresent()
                || node.actor().node().diskState() == DiskState.FAILED) {
            throw new IOException("the replica has failed while it was stopped");
        }
        flush();
        files.copyRest();
        requireOpen();
        StateFile.describe(
                state, Disks.lone(partialImage, "raw"), targets.getFirst().size());
        DirectorySync.parentOf(state);
        if (!isClosed) {
            AtomicFile.rename(partialImage, setup.image());
            isComplete = true;
        }
    }

    private boolean isSynced() throws BlockException {
        for (GateMirror mirror : mirrors) {
            mirror.check();
        }
        return mirrors.stream().allMatch(GateMirror::isSynced);
    }

    private void check() throws IOException {
        IOException cause = failure;
        if (cause != null) {
            throw new IOException(cause.getMessage(), cause);
        }
    }

    /// The directory of a closed copy may hold another replica.
    private void requireOpen() throws BlockException {
        if (isClosed) {
            throw cancelled();
        }
    }

    private static BlockException cancelled() {
        return new BlockException(Kind.GONE, "the copy has been cancelled");
    }

    @Override
    public boolean isReady() throws IOException {
        check();
        return isSynced() && isReady;
    }

    @Override
    public void finish() throws IOException, InterruptedException {
        ending.countDown();
        thread.join();
        check();
        if (!isComplete) {
            throw cancelled();
        }
    }

    @Override
    public boolean hasEnded() {
        return isClosed && !thread.isAlive();
    }

    @Override
    public void close() {
        isClosed = true;
        mirrors.forEach(it -> it.cancel(cancelled()));
        ending.countDown();
    }
}
