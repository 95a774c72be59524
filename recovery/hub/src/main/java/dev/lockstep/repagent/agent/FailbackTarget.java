package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.repagent.Message.RemoteIoReq;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.SourceReport;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The agent's side of one failback connection. The session's thread writes, and a second thread replies after
/// one flush for all writes that have completed meanwhile.
final class FailbackTarget {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private record Written(int request, Volume volume) {}

    private record Space(long fileSystem, long freeBytes, long allocatedBytes) {}

    private final SendQueue outgoing;
    private final BlockingQueue<Written> unflushed = new LinkedBlockingQueue<>(Protocol.FAILBACK_WRITES_MAX);
    private final Map<Volume, Space> spaces = new HashMap<>();
    private final Semaphore work = new Semaphore(0);
    private volatile boolean isStopped;

    FailbackTarget(SendQueue outgoing) {
        this.outgoing = outgoing;
    }

    /// Describes a volume. The first call flushes it: the writes of an interrupted failback compare as equal.
    SourceReport report(Volume volume, long zeroBytes, boolean isInUse) throws IOException {
        Space space = spaces.get(volume);
        if (space == null) {
            volume.disk.flush();
            space = measure(volume);
            spaces.put(volume, space);
        }
        return new SourceReport(zeroBytes, isInUse, space.fileSystem, space.freeBytes, space.allocatedBytes);
    }

    private static Space measure(Volume volume) throws IOException {
        Path file = volume.image;
        if (file == null || !Files.isRegularFile(file)) {
            return new Space(0, 0, 0);
        }
        try (FileDevice image =
                FileDevice.open(FileOptions.of(file).asReadOnly().with(FileOptions.Locking.OFF))) {
            return new Space(
                    (long) Files.getAttribute(file, "unix:dev"),
                    file.toFile().getUsableSpace(),
                    image.allocatedBytes());
        }
    }

    /// Applies a write. The reply follows when it is durable.
    void write(RemoteIoReq request, Volume volume, long offset, long length) throws IOException {
        try {
            if (request.data().hasRemaining()) {
                volume.disk.write(offset, request.data(), WriteFlag.NONE);
            } else {
                volume.disk.zero(offset, length, WriteFlag.UNMAP);
            }
        } catch (BlockException e) {
            outgoing.answer(request.reqId(), volume, status(volume, e));
            return;
        }
        if (!unflushed.offer(new Written(request.reqId(), volume))) {
            throw new IOException("protocol error: the hub sent too many writes at once");
        }
        work.release();
    }

    /// Flushes and replies until [#stop].
    void flushWrites() {
        for (work.acquireUninterruptibly(); !isStopped; work.acquireUninterruptibly()) {
            List<Written> batch = new ArrayList<>();
            unflushed.drainTo(batch);
            Map<Volume, Integer> results = new HashMap<>();
            for (Written each : batch) {
                outgoing.answer(each.request, each.volume, results.computeIfAbsent(each.volume, FailbackTarget::flush));
            }
        }
    }

    void stop() {
        isStopped = true;
        work.release();
    }

    private static int flush(Volume volume) {
        try {
            volume.disk.flush();
            return 0;
        } catch (BlockException e) {
            return status(volume, e);
        }
    }

    private static int status(Volume volume, BlockException failure) {
        LOG.warn("failback: cannot write to volume '{}': {}", volume.name, failure.getMessage());
        return failure.kind() == BlockException.Kind.NO_SPACE ? Protocol.ENOSPC : HubSession.EIO;
    }
}
