package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.table.Entry;
import java.nio.ByteBuffer;

/// Preallocates the end of a disk, which reads as zeroes.
record Preallocator(Qcow2Device device, Image image) {
    /// A multiple of every cluster size.
    private static final int STEP_BYTES = 2 << 20;

    /// @param from the guest offset from which to preallocate
    void run(long from, Preallocation how) throws BlockException {
        Gate gate = new Gate(device);
        ByteBuffer zeroes = ByteBuffer.allocate(STEP_BYTES);
        // The cluster that contains the old end may need copy-on-write, so it is handled first and separately.
        long next = image.tables().geometry().clusterEnd(from);
        for (long at = from; at < device.size() && how != Preallocation.OFF; ) {
            long end = Math.min(device.size(), at < next ? next : (at / STEP_BYTES + 1) * STEP_BYTES);
            int step = (int) (end - at);
            // Reused clusters must be zeroed.
            if (how == Preallocation.FULL || !device.place(at, step)) {
                gate.write(at, zeroes.slice(0, step), WriteFlag.NONE);
            }
            if (how == Preallocation.FALLOC) {
                reserve(at, end);
            }
            at = end;
        }
        // As in QEMU, because a backing image may be attached later.
        if (how == Preallocation.METADATA && image.backing().bytes() > from) {
            gate.zero(from, device.size() - from, WriteFlag.NONE);
        }
        gate.flush();
    }

    /// Reserves file system space for clusters that read as zeroes.
    private void reserve(long from, long end) throws BlockException {
        if (image.dataElsewhere()) {
            image.data().zero(from, end - from, WriteFlag.NONE);
            return;
        }
        Geometry geometry = image.tables().geometry();
        int bytes = geometry.clusterBytes();
        for (long at = geometry.clusterStart(from); at < end; at += bytes) {
            Entry entry = image.tables().mappings().entry(at);
            // The first cluster may hold the disk's old end.
            long kept = Math.max(0, from - at);
            if (entry.isOwned()) {
                image.data().zero(entry.host() + kept, bytes - kept, WriteFlag.NONE);
            }
        }
    }
}
