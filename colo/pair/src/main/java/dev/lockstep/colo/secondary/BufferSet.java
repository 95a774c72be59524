package dev.lockstep.colo.secondary;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BeforeImageLog;
import dev.lockstep.block.overlay.BeforeImages;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.LogHeader;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.block.overlay.SplitFile;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The files of one checkpoint's durable buffers. Not thread-safe.
///
/// The hidden disk is a [BeforeImageLog], whose header names the checkpoint. The active disk is an
/// overlay. Earlier releases kept the hidden disk in an overlay too; such a set is used as it is, and its
/// files are replaced when it is emptied.
final class BufferSet {
    private final DurableBuffers.Files files;
    private final String prefix;
    private final Gate log;
    private final Gate activeMap;

    /// Null until the set has been adopted or emptied.
    private @Nullable DurableStore active;

    /// The log of buffers that [#fresh] returned.
    private @Nullable BeforeImageLog hidden;

    private @Nullable Layers user;

    BufferSet(DurableBuffers.Files files, String prefix) throws BlockException {
        this.files = files;
        this.prefix = prefix;
        this.log = open(".hidden.blocks");
        this.activeMap = open(".active.map");
    }

    private Gate open(String suffix) throws BlockException {
        return new Gate(files.open(prefix + suffix));
    }

    private boolean hasHiddenOverlay() {
        return files.exists(prefix + ".hidden.map");
    }

    boolean isUsedBy(Layers layers) {
        return layers.equals(user);
    }

    private record Label(MapHeader.Name name, long diskBytes) {}

    private Label label() {
        try {
            if (hasHiddenOverlay()) {
                MapHeader header = DurableStore.header(open(".hidden.map"));
                return new Label(header.name(), header.size());
            }
            return LogHeader.read(log)
                    .map(header -> new Label(header.name(), header.diskBytes()))
                    .orElse(new Label(MapHeader.Name.NONE, 0));
        } catch (BlockException _) {
            return new Label(MapHeader.Name.NONE, 0);
        }
    }

    /// Returns the generation and epoch that the set belongs to; zeroes if it has no valid header.
    Identity checkpoint() {
        MapHeader.Name name = label().name();
        return Identity.first(new Nonce(name.high(), name.low())).at(name.number());
    }

    boolean fits(Gate disk) {
        return label().diskBytes() == disk.size();
    }

    /// Opens the buffers with their contents.
    Layers adopt(Gate disk, ByteBudget budget) throws BlockException {
        if (!fits(disk) || DurableStore.header(activeMap).size() != disk.size()) {
            throw new BlockException(
                    Kind.CORRUPT,
                    "%s: these buffers are for a disk of %d bytes, and this one has %d"
                            .formatted(log.description(), label().diskBytes(), disk.size()));
        }
        // Earlier releases used one data file regardless of the disk's size.
        Gate first = open(".active.data");
        Gate data = first.size() >= disk.size()
                ? first
                : new Gate(SplitFile.open(disk.size(), (index, _) -> activePart(index)));
        DurableStore store = DurableStore.open(activeMap, data);
        BeforeImages images = hasHiddenOverlay()
                ? BeforeImages.of(BufferOverlay.open(
                        "hidden buffer", disk, DurableStore.open(open(".hidden.map"), open(".hidden.data")), budget))
                : BeforeImageLog.openDurable(disk, log, budget);
        active = store;
        user = Layers.over(disk, images, store, budget);
        return user;
    }

    /// Reads the header of the log, which emptying the set needs too.
    void checkReadable() throws BlockException {
        Optional<LogHeader> _ = LogHeader.read(log);
    }

    /// Deletes the files that describe the contents. The set cannot be used afterwards.
    void delete() throws BlockException {
        for (String suffix : List.of(".hidden.blocks", ".hidden.map", ".active.map")) {
            files.delete(prefix + suffix);
        }
    }

    /// Returns empty buffers that belong to no checkpoint yet.
    Layers fresh(Gate disk, ByteBudget budget) throws BlockException {
        // The hidden disk first: it carries the checkpoint's name.
        hidden = emptyHidden(disk, budget);
        if (active == null) {
            active = createActive(disk.size());
        } else {
            active.empty(MapHeader.Name.NONE);
        }
        user = Layers.over(disk, hidden, active, budget);
        return user;
    }

    /// Allocates the headers and the map, unless the set has been used already.
    void prepare(Gate disk) throws BlockException {
        if (active == null) {
            emptyHidden(disk, ByteBudget.unlimited());
            active = createActive(disk.size());
        }
    }

    /// Durably assigns the buffers that [#fresh] returned to a checkpoint.
    void name(Identity checkpoint) throws BlockException {
        Nonce generation = checkpoint.generation();
        Objects.requireNonNull(hidden)
                .rename(new MapHeader.Name(generation.high(), generation.low(), checkpoint.epoch()));
    }

    /// Detaches the set from its checkpoint and frees its space.
    void release(Gate disk) throws BlockException {
        user = null;
        hidden = null;
        emptyHidden(disk, ByteBudget.unlimited());
        if (active != null) {
            active.data().discard(0, active.size());
        }
    }

    private BeforeImageLog emptyHidden(Gate disk, ByteBudget budget) throws BlockException {
        if (hasHiddenOverlay()) {
            // A log from before a downgrade must not become visible.
            log.resize(0);
            log.flush();
            files.delete(prefix + ".hidden.map");
        }
        files.delete(prefix + ".hidden.data");
        return BeforeImageLog.createDurable(disk, log, budget);
    }

    private DurableStore createActive(long diskBytes) throws BlockException {
        Gate data = new Gate(SplitFile.open(diskBytes, (index, bytes) -> {
            Gate part = activePart(index);
            part.resize(0);
            part.resize(Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES);
            part.flush();
            return part;
        }));
        DurableStore.createMap(activeMap, MapHeader.create(diskBytes, Layers.CLUSTER_BYTES, "", "", "data"));
        DurableStore store = DurableStore.open(activeMap, data);
        store.reserve();
        return store;
    }

    private Gate activePart(int index) throws BlockException {
        return open(index == 0 ? ".active.data" : ".active.data." + index);
    }
}
