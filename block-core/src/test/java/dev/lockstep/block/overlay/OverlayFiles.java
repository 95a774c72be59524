package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.graph.Gate;
import java.util.List;

/// The files under an overlay. They share a clock and lose power together, but are synced separately.
record OverlayFiles(RecordingDevice map, RecordingDevice data, RecordingDevice backing) {
    static final int CLUSTER = MapHeader.CLUSTER_BYTES_MIN;

    /// Creates the files of a new overlay of `size` bytes over `below`.
    static OverlayFiles create(byte[] below, long size) throws BlockException {
        RecordingDevice map = new RecordingDevice(new byte[0]);
        RecordingDevice data = map.beside(new byte[0]);
        DurableStore.create(new Gate(map), new Gate(data), MapHeader.create(size, CLUSTER, "base", "raw", "d"));
        return of(List.of(map.contents(), data.contents(), below));
    }

    /// Creates files with the durable contents left by a crash or an earlier process.
    static OverlayFiles of(List<byte[]> contents) {
        RecordingDevice map = new RecordingDevice(contents.getFirst());
        return new OverlayFiles(map, map.beside(contents.get(1)), map.beside(contents.get(2)));
    }

    RecordingDevice[] devices() {
        return new RecordingDevice[] {map, data, backing};
    }

    BufferOverlay open() throws BlockException {
        return BufferOverlay.open(
                "overlay", new Gate(backing), DurableStore.open(new Gate(map), new Gate(data)), ByteBudget.unlimited());
    }
}
