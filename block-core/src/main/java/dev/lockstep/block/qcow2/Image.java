package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.codec.CompressedClusters;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.table.Mapping;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;

/// The components of an open image, and its read path.
///
/// @param data the file that holds guest data: the image file or its external data file
/// @param discards whether guest discards are passed to that file
/// @param keepsPlaces whether discarded clusters stay allocated
/// @param compressed reads compressed clusters
/// @param backing supplies the unallocated ranges
record Image(
        Tables tables,
        HostFile data,
        boolean discards,
        boolean keepsPlaces,
        CompressedClusters compressed,
        Backing backing) {
    /// Returns whether guest data is in an external data file, at its guest offsets.
    boolean dataElsewhere() {
        return tables.header().current().has(Feature.EXTERNAL_DATA);
    }

    /// Returns whether the external data file is also a valid raw image of the disk.
    boolean rawData() {
        return dataElsewhere() && tables.header().current().has(Feature.RAW_EXTERNAL);
    }

    /// Returns whether clusters are encrypted, so that zeroes in the file are not zeroes to the guest.
    boolean isEncrypted() {
        return tables.header().current().encryption() != null;
    }

    /// Returns whether there is a backing image, of any size.
    boolean hasBacking() {
        return backing.gate() != null;
    }

    /// Fills the buffer from the guest offset `offset`. The caller has entered an epoch.
    void read(long offset, ByteBuffer target) throws BlockException {
        int end = target.limit();
        while (target.hasRemaining()) {
            Mapping found = tables.mappings().lookup(offset, target.remaining());
            int count = (int) found.length();
            target.limit(target.position() + count);
            switch (found) {
                case Mapping.Data at -> {
                    tables.file().before(Step.READ_AIO);
                    requireStored(offset, at);
                    data.read(at.host(), target);
                }
                case Mapping.Zero _ -> Zeroes.put(target);
                case Mapping.Unallocated _ -> readBacking(offset, target);
                case Mapping.Compressed at -> {
                    tables.file().before(Step.READ_COMPRESSED);
                    compressed.read(at.host(), at.hostBytes(), inCluster(offset), target);
                }
            }
            target.limit(end);
            offset += count;
        }
    }

    /// Fails if the file lacks the data that is mapped at a guest offset. It may end where the disk does.
    void requireStored(long offset, Mapping.Data at) throws BlockException {
        data.requireStored(
                at.host(), Math.min(at.length(), tables.header().current().size() - offset));
    }

    /// Like [#read] if that is possible without blocking.
    boolean readNow(long offset, ByteBuffer target) throws BlockException {
        int start = target.position();
        int end = target.limit();
        boolean done = true;
        while (done && target.hasRemaining()) {
            Mapping found = tables.mappings().lookupNow(offset, target.remaining());
            if (found == null) {
                done = false;
                break;
            }
            target.limit(target.position() + (int) found.length());
            done = switch (found) {
                case Mapping.Data at -> data.readNow(at.host(), target);
                case Mapping.Zero _ -> putZeroes(target);
                case Mapping.Unallocated _ -> backing.readNow(offset, target);
                case Mapping.Compressed at -> compressed.readNow(at.host(), inCluster(offset), target);
            };
            target.limit(end);
            offset += found.length();
        }
        if (!done) {
            target.position(start);
        }
        return done;
    }

    /// Whether guest bytes are known to read as zeroes, without blocking.
    boolean readsAsZeroNow(long offset, long length) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            Mapping found = tables.mappings().lookupNow(at, end - at);
            if (found == null) {
                return false;
            }
            boolean zero = found instanceof Mapping.Zero
                    || (found instanceof Mapping.Unallocated && backing.readsAsZeroNow(at, found.length()));
            if (!zero) {
                return false;
            }
            at += found.length();
        }
        return true;
    }

    /// Whether guest bytes are known to read as zeroes, without reading them.
    boolean readsAsZero(long offset, long length) throws BlockException {
        return zeroBytes(offset, length) == length;
    }

    /// Returns how many bytes from `offset` on are known to read as zeroes, at most `length`.
    long zeroBytes(long offset, long length) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            Mapping found = tables.mappings().lookup(at, end - at);
            boolean zero =
                    found instanceof Mapping.Zero || (found instanceof Mapping.Unallocated && at >= backing.bytes());
            if (!zero) {
                return at - offset;
            }
            at += found.length();
        }
        return length;
    }

    /// Returns whether a range is known to read as zeroes. Queries the backing chain, and may block.
    boolean isHole(long from, long to) throws BlockException {
        for (long at = from; at < to; ) {
            Mapping found = tables.mappings().lookup(at, to - at);
            long end = at + found.length();
            if (found instanceof Mapping.Unallocated) {
                long start = at;
                Extent below = ExtentLimit.run(true, () -> backing.extents(start, found.length()))
                        .getFirst();
                if (below.kind() == Extent.Kind.DATA) {
                    return false;
                }
                end = below.end();
            } else if (!(found instanceof Mapping.Zero)) {
                return false;
            }
            at = end;
        }
        return true;
    }

    private void readBacking(long offset, ByteBuffer target) throws BlockException {
        if (offset < backing.bytes()) {
            tables.file().before(Step.READ_BACKING_AIO);
        }
        backing.read(offset, target);
    }

    private int inCluster(long offset) {
        return (int) offset & (tables.geometry().clusterBytes() - 1);
    }

    private static boolean putZeroes(ByteBuffer target) {
        Zeroes.put(target);
        return true;
    }
}
