package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.ChecksumArea;
import java.io.IOException;
import java.nio.file.NoSuchFileException;
import java.time.Duration;
import java.util.Set;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// The site of whatever [HistoryStorage] is found under a name. Its calls share the faults of the state file's drive.
///
/// @param found returns null while nothing has the name
/// @param timeout returns the [#writerTimeout]
record HistorySite(String name, Supplier<@Nullable HistoryStorage> found, Supplier<Duration> timeout)
        implements ImageSite {
    private HistoryStorage reach() throws IOException {
        HistoryStorage storage = found.get();
        if (storage == null) {
            throw new NoSuchFileException(name);
        }
        storage.state.reach();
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
        return new Report(version, "image " + storage.identity, Set.of(Trait.STATE, Trait.CHECKSUMS));
    }

    @Override
    public @Nullable BlockDevice readState() throws IOException {
        HistoryStorage storage = found.get();
        return storage == null ? null : storage.state.openIfExists();
    }

    @Override
    public BlockDevice openState(long bytes) throws IOException {
        return reach().state.openOrCreate();
    }

    @Override
    public Duration writerTimeout() {
        return timeout.get();
    }

    @Override
    public BlockDevice checksumsOf(BlockDevice open) {
        return new ChecksumArea(new Gate(open));
    }

    @Override
    public void deleteState() {
        throw new AssertionError("a quorum has deleted " + this);
    }

    @Override
    public String toString() {
        return name + ".quorum";
    }
}
