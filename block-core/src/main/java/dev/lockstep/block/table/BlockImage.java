package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import java.nio.ByteBuffer;

/// Reads the virtual disk, and performs allocating writes with copy-on-write for the rest of each new
/// block. Writers must hold the blocks exclusively.
///
/// @param backing supplies the unallocated ranges
record BlockImage(BlockMap map, HostFile file, Backing backing) {
    /// Fills the buffer from the guest's bytes at `offset` on.
    void read(long offset, ByteBuffer target) throws BlockException {
        int end = target.limit();
        while (target.hasRemaining()) {
            Run run = map.lookup(offset, target.remaining());
            target.limit(target.position() + (int) run.length());
            switch (run.kind()) {
                case DATA -> {
                    file.before(Step.READ_AIO);
                    file.requireStored(run.host(), Math.min(run.length(), map.size() - offset));
                    file.read(run.host(), target);
                }
                case PACKED -> {
                    file.before(Step.READ_COMPRESSED);
                    map.unpack(offset, target);
                }
                case ZERO -> Zeroes.put(target);
                case UNALLOCATED -> {
                    file.before(Step.READ_BACKING_AIO);
                    backing.read(offset, target);
                }
            }
            target.limit(end);
            offset += run.length();
        }
    }

    /// Fills the buffer if that is possible without blocking.
    boolean readNow(long offset, ByteBuffer target) throws BlockException {
        int start = target.position();
        int end = target.limit();
        boolean done = true;
        while (done && target.hasRemaining()) {
            Run run = map.lookupNow(offset, target.remaining());
            if (run == null) {
                done = false;
                break;
            }
            target.limit(target.position() + (int) run.length());
            done = switch (run.kind()) {
                case DATA -> file.readNow(run.host(), target);
                case PACKED -> false;
                case UNALLOCATED -> backing.readNow(offset, target);
                case ZERO -> {
                    Zeroes.put(target);
                    yield true;
                }
            };
            target.limit(end);
            offset += run.length();
        }
        if (!done) {
            target.position(start);
        }
        return done;
    }

    /// Whether guest bytes are known to read as zeroes, without reading them.
    boolean readsAsZero(long offset, long length) throws BlockException {
        for (long at = offset; at < offset + length; ) {
            Run run = map.lookup(at, offset + length - at);
            boolean zero = switch (run.kind()) {
                case DATA, PACKED -> false;
                case ZERO -> true;
                case UNALLOCATED -> at >= backing.bytes();
            };
            if (!zero) {
                return false;
            }
            at += run.length();
        }
        return true;
    }

    /// Writes all of the buffer.
    void write(long offset, ByteBuffer source) throws BlockException {
        int end = source.limit();
        while (source.hasRemaining()) {
            Run run = map.lookup(offset, source.remaining());
            source.limit(source.position() + (int) run.length());
            switch (run.kind()) {
                case DATA -> {
                    map.use(offset);
                    file.before(Step.WRITE_AIO);
                    file.write(run.host(), source);
                }
                case PACKED, ZERO, UNALLOCATED -> writeNew(offset, source);
            }
            source.limit(end);
            offset += run.length();
        }
    }

    /// Allocates the unallocated blocks of a range. Returns false at the first one that does not read
    /// as zeroes.
    boolean place(long offset, long length) throws BlockException {
        long end = map.blockEnd(offset + length);
        for (long at = map.blockStart(offset); at < end; ) {
            Run run = map.lookup(at, end - at);
            if (run.kind() != Run.Kind.DATA) {
                if (!readsAsZero(at, run.length())) {
                    return false;
                }
                allocate(at, at + run.length(), _ -> {});
            }
            at += run.length();
        }
        return true;
    }

    private void writeNew(long offset, ByteBuffer source) throws BlockException {
        long start = map.blockStart(offset);
        long from = offset;
        long to = offset + source.remaining();
        long end = map.blockEnd(to);
        if (map.packs()) {
            pack(start, from, end, source);
            return;
        }
        allocate(start, end, host -> fill(host, start, from, to, end, source));
    }

    /// Writes the contents of new blocks.
    private interface Contents {
        /// @param host the difference between their file offsets and their guest offsets
        void write(long host) throws BlockException;
    }

    /// Allocates, writes and maps the blocks from `start` to `end`.
    private void allocate(long start, long end, Contents contents) throws BlockException {
        for (long at = start; at < end; at += map.blockBytes()) {
            map.reserve(at);
        }
        long host = map.allocate((end - start) / map.blockBytes()) - start;
        try {
            contents.write(host);
        } catch (BlockException e) {
            try {
                abandon(host, start, end);
            } catch (BlockException leaked) {
                e.addSuppressed(leaked);
            }
            throw e;
        }
        set(host, start, end);
    }

    /// Returns the space of blocks that could not be written. If later blocks follow them, they are mapped where
    /// that changes no contents, because VDI allows no unused block.
    private void abandon(long host, long start, long end) throws BlockException {
        file.zero(host + start, end - start, WriteFlag.UNMAP);
        if (!map.deallocate(host + start, end - start) && readsAsZero(start, end - start)) {
            set(host, start, end);
        }
    }

    private void set(long host, long start, long end) throws BlockException {
        for (long at = start; at < end; at += map.blockBytes()) {
            map.set(at, host + at);
        }
    }

    private void fill(long host, long start, long from, long to, long end, ByteBuffer source) throws BlockException {
        boolean bare = readsAsZero(start, from - start) && readsAsZero(to, end - to);
        if (bare) {
            file.before(Step.WRITE_AIO);
            file.write(host + from, source);
        } else if (end - start <= CopyBuffers.BYTES) {
            writeTogether(host, start, from, to, end, source);
        } else {
            copy(host, start, from);
            copy(host, to, end);
            file.before(Step.WRITE_AIO);
            file.write(host + from, source);
        }
    }

    private void pack(long start, long from, long end, ByteBuffer source) throws BlockException {
        int length = (int) map.blockBytes();
        ByteBuffer whole = ByteBuffer.allocate(length);
        int limit = source.limit();
        for (long at = start; at < end; at += length) {
            int before = (int) Math.max(0, from - at);
            int taken = Math.min(length - before, source.remaining());
            read(at, whole.clear().limit(before));
            whole.limit(length).put(source.limit(source.position() + taken));
            source.limit(limit);
            read(at + whole.position(), whole);
            map.pack(at, whole.flip());
        }
    }

    private void writeTogether(long host, long start, long from, long to, long end, ByteBuffer source)
            throws BlockException {
        ByteBuffer whole = CopyBuffers.take();
        try {
            file.before(Step.COW_READ);
            read(start, whole.limit((int) (from - start)));
            whole.limit(whole.capacity()).put(source);
            read(to, whole.limit((int) (end - start)));
            file.before(Step.WRITE_AIO);
            file.write(host + start, whole.flip());
        } finally {
            CopyBuffers.giveBack(whole);
        }
    }

    /// Copies a range of the virtual disk to its newly allocated, zeroed block.
    private void copy(long host, long from, long to) throws BlockException {
        ByteBuffer buffer = CopyBuffers.take();
        try {
            for (long at = from; at < to; at += buffer.limit()) {
                buffer.clear().limit((int) Math.min(buffer.capacity(), to - at));
                file.before(Step.COW_READ);
                read(at, buffer);
                if (!Zeroes.fill(buffer.flip())) {
                    file.before(Step.COW_WRITE);
                    file.write(host + at, buffer);
                }
            }
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }
}
