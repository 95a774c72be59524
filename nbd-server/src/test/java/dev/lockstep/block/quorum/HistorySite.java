package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.ChecksumArea;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.time.Duration;
import java.util.Set;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// The site of whatever [HistoryStorage] is found under a name. Its calls share the faults of that drive.
///
/// @param found returns null while nothing has the name
record HistorySite(String name, Supplier<@Nullable HistoryStorage> found) implements ImageSite {
    private HistoryStorage reach() throws IOException {
        HistoryStorage storage = found.get();
        if (storage == null) {
            throw new NoSuchFileException(name);
        }
        storage.state.read(0, ByteBuffer.allocate(1));
        return storage;
    }

    @Override
    public Report inspect(boolean syncs) throws IOException {
        HistoryStorage storage = reach();
        if (syncs) {
            storage.syncTime();
        }
        var version = storage.isDevice
                ? new FileVersion("device " + storage.identity, "")
                : new FileVersion("file " + storage.identity, "time " + storage.modified);
        return new Report(
                version,
                "image " + storage.identity,
                storage.isDevice ? Set.of() : Set.of(Trait.STATE, Trait.CHECKSUMS));
    }

    @Override
    public @Nullable BlockDevice readState() throws IOException {
        HistoryStorage storage = found.get() == null ? null : reach();
        return storage != null && storage.hasState ? storage.state.open() : null;
    }

    @Override
    public BlockDevice openState(long bytes) throws IOException {
        HistoryStorage storage = reach();
        Fault fault = storage.drive.fault();
        if (!storage.hasState && (fault == Fault.FULL || fault == Fault.FULL_COPY_ON_WRITE)) {
            throw new BlockException(BlockException.Kind.NO_SPACE, "no space for " + this);
        }
        storage.state.flush();
        storage.hasState = true;
        return storage.state.open();
    }

    /// A lost host of a history keeps running in this process, and so keeps sending heartbeats.
    @Override
    public Duration writerTimeout() {
        return Duration.ZERO;
    }

    @Override
    public BlockDevice checksumsOf(BlockDevice open) {
        return new ChecksumArea(new Gate(open));
    }

    @Override
    public void deleteState() throws IOException {
        HistoryStorage storage = reach();
        storage.state.flush();
        storage.hasState = false;
        storage.state.erase();
    }

    @Override
    public String toString() {
        return name + ".quorum";
    }
}
