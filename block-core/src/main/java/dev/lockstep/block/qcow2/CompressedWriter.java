package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CompressedTarget.Compressed;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.codec.CompressedClusters;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.table.Entry;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.HostRange;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;

/// Writes compressed clusters back to back, so that several share one host cluster. Compression holds
/// no lock. Unlike in QEMU, an allocated cluster may be overwritten; it is freed like any other
/// replaced cluster.
final class CompressedWriter {
    private final Tables tables;
    private final Image image;
    private final Geometry geometry;
    private final CompressedClusters compressed;
    private final RangeLock clusters;

    CompressedWriter(Image image, RangeLock clusters) {
        this.image = image;
        this.clusters = clusters;
        tables = image.tables();
        geometry = tables.geometry();
        compressed = image.compressed();
    }

    /// Compresses a cluster, which may be short at the end of the disk.
    ///
    /// @param device receives the data uncompressed if it does not shrink, and is notified of the write
    Compressed compress(long offset, ByteBuffer source, Qcow2Device device) throws BlockException {
        ByteBuffer plain = source.slice();
        CompressedClusters.Result result = compressed.compress(source);
        return new Compressed() {
            @Override
            public void store() throws BlockException {
                ByteBuffer stored = result.stored();
                if (stored == null) {
                    device.write(offset, plain, WriteFlag.NONE);
                    return;
                }
                device.change(offset, plain.remaining(), () -> CompressedWriter.this.store(offset, stored.duplicate()));
            }

            @Override
            public void close() {
                result.close();
            }
        };
    }

    private void store(long offset, ByteBuffer stored) throws BlockException {
        int length = stored.remaining();
        try (Hold _ = clusters.exclusive(offset, 1)) {
            tables.mappings().reserve(offset, offset + 1);
            long host = tables.refcounts().allocateBytes(length);
            boolean done = false;
            try {
                compressed.replaced(host);
                tables.file().before(Step.WRITE_COMPRESSED);
                image.data().write(host, stored);
                tables.file().before(Step.L2_UPDATE_COMPRESSED);
                tables.mappings().set(offset, Entry.compressed(host, length, geometry), Freed.OTHER);
                done = true;
            } finally {
                if (!done) {
                    long first = geometry.cluster(host);
                    long last = geometry.cluster(host + length - 1);
                    tables.refcounts().release(new HostRange(first, last - first + 1));
                }
            }
        }
    }
}
