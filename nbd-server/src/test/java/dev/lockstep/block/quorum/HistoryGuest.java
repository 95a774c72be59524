package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.quorum.HistoryRig.BLOCK_SECTORS;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.quorum.HistoryLayout.Shape;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Chooses the requests of a [QuorumHistory], and sends them to the quorum, or to a qcow2 image on it.
///
/// The history's thread chooses a request, so that the seed determines it. Any thread can then run it.
final class HistoryGuest {
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(30);

    private final HistoryRig rig;
    private final Random random;

    /// The contents of the qcow2 image.
    private final ExpectedDisk expectedImage = new ExpectedDisk(HistoryImage.SECTORS);

    private @Nullable HistoryImage image;
    private int version;

    HistoryGuest(HistoryRig rig) {
        this.rig = rig;
        random = rig.random;
    }

    private boolean hasImage() {
        return rig.layout.shape() == Shape.QCOW2;
    }

    /// Gives a new quorum its first data.
    void install() throws BlockException {
        if (hasImage()) {
            HistoryImage.create(rig.server().disk);
        } else if (rig.layout.shape() == Shape.LARGE) {
            // The check of a child would otherwise take a large disk for blank.
            rig.server().quorum.write(0, ExpectedDisk.content(++version, 1), WriteFlag.DURABLE);
        }
        if (rig.layout.shape() != Shape.EMPTY) {
            writeEveryBlock();
        }
    }

    /// Returns the guest's disk, or nothing if its image cannot be opened, with a permit.
    private Optional<HistoryDisk> disk() {
        if (!hasImage()) {
            return Optional.of(rig.server().disk);
        }
        if (image != null && image.disk().hasFailed) {
            dropImage();
        }
        try {
            image = image == null ? HistoryImage.open(rig, expectedImage) : image;
            return Optional.of(image.disk());
        } catch (BlockException e) {
            rig.throwDeferred();
            Invariant.DATA.require(rig.mayFail(), "cannot open the image: %s", e.getMessage());
            return Optional.empty();
        }
    }

    /// Forgets any open image with its unflushed writes.
    void dropImage() {
        abandonImage().run();
    }

    /// Leaves any open image to its requests in flight, and returns what frees it after them.
    Runnable abandonImage() {
        HistoryImage open = image;
        image = null;
        if (open == null) {
            return () -> {};
        }
        open.disk().isDeposed = true;
        expectedImage.recordPowerCut();
        return () -> {
            open.drop();
            expectedImage.recordPowerCut();
        };
    }

    private int sectors() {
        return hasImage() ? HistoryImage.SECTORS : rig.sectors();
    }

    /// Returns whether a request to a [HistoryDisk] was acknowledged. That checks any failure.
    private static boolean succeeds(IoAction<BlockException> request) {
        try {
            request.run();
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    static void read(HistoryDisk disk, int first, int end) {
        boolean _ = succeeds(() -> disk.read(disk.offset(first), ByteBuffer.allocate((end - first) * SECTOR_BYTES)));
    }

    private Runnable request(Consumer<HistoryDisk> request) {
        Optional<HistoryDisk> disk = disk();
        return () -> disk.ifPresent(request);
    }

    /// Returns a sector of up to four blocks from one on. It is usually the first of its block.
    private int anySectorNear(int near) {
        int sector = (near + random.nextInt(4 * BLOCK_SECTORS)) % sectors();
        return random.nextInt(4) == 0 ? sector : sector - sector % BLOCK_SECTORS;
    }

    private int anyEnd(int first) {
        int count = random.nextInt(5) == 0 ? 1 + random.nextInt(3) : BLOCK_SECTORS * (1 + random.nextInt(2));
        return Math.min(sectors(), first + count);
    }

    Runnable anyRead() {
        return anyRead(random.nextInt(sectors()));
    }

    private Runnable anyRead(int near) {
        int first = anySectorNear(near);
        int end = anyEnd(first);
        return request(disk -> read(disk, first, end));
    }

    Runnable anyWrite() {
        return anyWrite(random.nextInt(sectors()));
    }

    private Runnable anyWrite(int near) {
        int first = anySectorNear(near);
        return writeBesideRot(first, anyEnd(first), random.nextInt(8) == 0, random.nextInt(4) == 0);
    }

    /// An interrupted write to a block with rot would be a second fault in that block's copies.
    private Runnable writeBesideRot(int first, int end, boolean zeroes, boolean isDurable) {
        boolean hasRot = rig.rotten.stream()
                .anyMatch(it -> it / BLOCK_SECTORS >= first / BLOCK_SECTORS && it - it % BLOCK_SECTORS < end);
        boolean mayReachRot = hasImage() ? !rig.rotten.isEmpty() : hasRot;
        return mayReachRot ? () -> {} : write(first, end, zeroes, isDurable);
    }

    Runnable write(int first, int end, boolean zeroes, boolean isDurable) {
        Set<WriteFlag> flags = isDurable ? WriteFlag.DURABLE : WriteFlag.NONE;
        ByteBuffer data = ExpectedDisk.content(++version, end - first);
        return request(disk -> succeeds(
                zeroes
                        ? () -> disk.zero(disk.offset(first), data.limit(), flags)
                        : () -> disk.write(disk.offset(first), data, flags)));
    }

    Runnable flush() {
        return request(disk -> succeeds(disk::flush));
    }

    /// Flushes the quorum, and not an image on it. Returns whether that was acknowledged.
    boolean flushQuorum() {
        return succeeds(rig.server().disk::flush);
    }

    /// Returns requests that add a block to the disk and write it. An image grows with any write.
    Runnable growth() {
        int before = rig.sectors();
        if (rig.layout.shape() != Shape.GROWING || before >= HistoryRig.GROWN_SECTORS_MAX) {
            return anyWrite();
        }
        int end = before + BLOCK_SECTORS;
        Runnable write = write(before, end, false, random.nextInt(4) == 0);
        return request(disk -> {
            if (succeeds(() -> disk.grow(disk.offset(end)))) {
                write.run();
            }
        });
    }

    void writeEveryBlock() {
        int end = hasImage() ? HistoryImage.SECTORS / 4 : rig.sectors();
        for (int first = 0; first < end; first += 4 * BLOCK_SECTORS) {
            write(first, Math.min(end, first + 4 * BLOCK_SECTORS), false, false).run();
        }
        flush().run();
    }

    /// Reads the whole quorum, and any image on it.
    void readEverything() {
        read(rig.server().disk, 0, rig.sectors());
        if (hasImage()) {
            request(disk -> read(disk, 0, sectors())).run();
        }
        rig.throwDeferred();
    }

    /// Sends several requests at once, of which some overlap, and runs other work beside them.
    void sendSeveral(Runnable... work) {
        int near = random.nextInt(sectors());
        List<Runnable> tasks = new ArrayList<>(List.of(work));
        for (int left = 2 + random.nextInt(5); left > 0; left--) {
            tasks.add(
                    switch (random.nextInt(8)) {
                        case 0, 1, 2 -> anyWrite(near);
                        case 3 -> anyWrite();
                        case 4 -> flush();
                        default -> anyRead(near);
                    });
        }
        rig.log.add("at once:");
        HistoryScheduler scheduler = rig.server().scheduler;
        scheduler.delays = true;
        tasks.stream().map(HistoryGuest::begin).toList().forEach(HistoryGuest::finish);
        scheduler.delays = false;
        rig.log.add("all have returned");
        rig.throwDeferred();
    }

    static CompletableFuture<Void> begin(Runnable task) {
        return CompletableFuture.runAsync(task, Thread::startVirtualThread);
    }

    static void finish(CompletableFuture<Void> task) {
        try {
            task.get(REQUEST_TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        } catch (ExecutionException e) {
            throw e.getCause() instanceof Invariant.Violation violation ? violation : new AssertionError(e);
        } catch (InterruptedException | TimeoutException e) {
            throw new Invariant.Violation(Invariant.SERVICE, "a request hangs: " + e);
        }
    }
}
