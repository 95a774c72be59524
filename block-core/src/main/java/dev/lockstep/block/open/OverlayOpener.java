package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DataDevice;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;

/// The driver `overlay` (not in QEMU): copy-on-write above an image of any format.
///
/// | option | meaning |
/// |---|---|
/// | `file` | the map |
/// | `data-file` | the written data; by default the file that the map names, in its directory |
/// | `backing` | the backing image; by default the one that the map names, or zeroes |
/// | `adopt-data` | on: records the data file as the device that the map belongs to |
final class OverlayOpener {
    private OverlayOpener() {}

    static Opener.Opening read(NodeOptions options) throws BlockException {
        Edge file = options.storage("file");
        ImpliedEdge backing = options.backing();
        ImpliedEdge dataFile = options.dataFileBeside();
        boolean adoptsData = options.bool("adopt-data", false);
        return () -> {
            Gate map = file.gate();
            MapHeader header = DurableStore.header(map);
            Gate below = backing.open(header.backingFile(), header.backingFormat());
            Gate data = ExclusiveDevices.claimingOnOpen(() -> dataFile.open(header.dataFile(), "raw"));
            if (data == null) {
                throw new BlockException(
                        Kind.INVALID, "%s: an overlay needs its data file".formatted(map.description()));
            }
            Node dataNode = dataFile.storage(data);
            if (!adoptsData) {
                DataDevice.check(file.filename(), header, dataNode.filename());
            }
            DurableStore store = DurableStore.open(map, data);
            store.openLog(below);
            if (adoptsData) {
                store.rename(DataDevice.identify(dataNode.filename()));
            }
            return BufferOverlay.open("overlay " + map.description(), below, store, ByteBudget.unlimited())
                    .flushingAtClose();
        };
    }
}
