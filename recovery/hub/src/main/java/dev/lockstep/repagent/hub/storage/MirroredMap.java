package dev.lockstep.repagent.hub.storage;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.overlay.DurableStore;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Keeps the map of a recovered disk in two files, because all writes since the failover depend on it.
public final class MirroredMap extends FilterDevice {
    private static final Logger LOG = LoggerFactory.getLogger(MirroredMap.class);

    private final List<Gate> files;
    private final Gate data;

    private MirroredMap(List<Gate> files, Gate data) {
        super(files.getFirst());
        this.files = files;
        this.data = data;
    }

    /// Opens the better one of a map and its copy, and replaces the other, which may differ after a crash.
    public static MirroredMap open(LocalDirectory directory, String name, Gate data, Closer opened) throws IOException {
        List<String> names = List.of(name, name + ".copy");
        // Clusters are never dropped, and a sector that has turned to zeroes is valid.
        if (heldClusters(directory, name, data) < heldClusters(directory, names.getLast(), data)) {
            LOG.warn(
                    "{} is damaged or incomplete, and is replaced with its copy",
                    directory.path().resolve(name));
            names = names.reversed();
        }
        List<Gate> files = new ArrayList<>(List.of(new Gate(opened.add(directory.open(names.getFirst())))));
        // If both are damaged, both stay.
        DurableStore _ = DurableStore.open(files.getFirst(), data);
        try {
            Gate other = new Gate(opened.add(directory.create(names.getLast())));
            copy(files.getFirst(), other);
            files.add(other);
        } catch (IOException e) {
            LOG.warn("cannot write {} in {}: {}", names.getLast(), directory.path(), e.getMessage());
            directory.delete(names.getLast());
        }
        return new MirroredMap(files, data);
    }

    /// Returns -1 for a map that is damaged or missing.
    private static long heldClusters(LocalDirectory directory, String name, Gate data) {
        try (BlockDevice map = directory.open(name)) {
            return DurableStore.open(new Gate(map), data).held().count();
        } catch (IOException _) {
            return -1;
        }
    }

    /// Copies the two header blocks last, so that an incomplete copy is invalid.
    private static void copy(Gate from, Gate to) throws BlockException {
        to.resize(from.size());
        for (long at = (from.size() - 1) & -BLOCK_BYTES; at >= 0; at -= BLOCK_BYTES) {
            ByteBuffer block = ByteBuffer.allocate((int) Math.min(BLOCK_BYTES, from.size() - at));
            from.read(at, block.duplicate());
            if (!Zeroes.fill(block)) {
                to.write(at, block, WriteFlag.NONE);
            }
            if (at == 2 * BLOCK_BYTES || at == 0) {
                to.flush();
            }
        }
    }

    /// Reads both files, and throws if one is damaged.
    void verify() throws IOException {
        try {
            for (Gate map : files) {
                DurableStore _ = DurableStore.open(map, data);
            }
        } catch (BlockException e) {
            throw new IOException(e.getMessage() + ". Restart the hub to repair the map from its other copy", e);
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int start = source.position();
        for (Gate file : files) {
            file.write(offset, source.position(start), flags);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        return false;
    }

    @Override
    public void flush() throws BlockException {
        for (Gate file : files) {
            file.flush();
        }
    }
}
