package dev.lockstep.colo.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.util.Set;

/// Applies the time-out of a [WatchedDisk] to a file of the checkpoint buffers, and closes that file.
///
/// Discards and truncations have no time-out, because they free whole buffers in the background.
public final class WatchedFile extends FilterDevice implements Resizable {
    private final Gate file;
    private final WatchedDisk watch;
    private final String name;

    public WatchedFile(Gate file, WatchedDisk watch) {
        super(file);
        this.file = file;
        this.watch = watch;
        name = file.description();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        try (var _ = watch.watchFile(name)) {
            file.read(offset, target);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        try (var _ = watch.watchFile(name)) {
            return file.readNow(offset, target);
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        try (var _ = watch.watchFile(name)) {
            file.write(offset, source, flags);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        try (var _ = watch.watchFile(name)) {
            return file.writeNow(offset, source);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        try (var _ = watch.watchFile(name)) {
            file.zero(offset, length, flags);
        }
    }

    @Override
    public void flush() throws BlockException {
        try (var _ = watch.watchFile(name)) {
            file.flush();
        }
    }

    @Override
    public void grow(long bytes) throws BlockException {
        try (var _ = watch.watchFile(name)) {
            file.grow(bytes);
        }
    }

    @Override
    public void resize(long bytes) throws BlockException {
        file.resize(bytes);
    }

    @Override
    public long remeasure() {
        return file.remeasure();
    }

    @Override
    public void close() throws BlockException {
        file.device().close();
    }
}
