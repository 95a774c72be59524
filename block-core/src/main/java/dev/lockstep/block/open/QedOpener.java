package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.qed.Header;
import dev.lockstep.block.qed.QedDevice;

/// The driver `qed`. Its options are `file` and `backing`, which defaults to the backing file that
/// the image names.
final class QedOpener {
    private QedOpener() {}

    static Opener.Opening read(NodeOptions options) throws BlockException {
        Edge file = options.storage("file");
        ImpliedEdge backing = options.backing();
        boolean readOnly = options.common().readOnly();
        return () -> {
            Header header = QedDevice.header(file.gate());
            String name = header.backingFile();
            String format = header.has(Header.BACKING_RAW) ? "raw" : "";
            return QedDevice.open(file.gate(), backing.open(name == null ? "" : name, format), readOnly);
        };
    }
}
