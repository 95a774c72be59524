package dev.lockstep.block.qed;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;

/// Creates QED images.
public final class QedCreator {
    private QedCreator() {}

    /// Creates an image, replacing the contents of the file.
    ///
    /// @throws BlockException if the options are invalid, the file cannot grow, or a write fails; the
    ///     file is then not a valid image
    public static void create(Gate file, CreateOptions options) throws BlockException {
        Header header = options.header();
        if (!FreshFile.empty(file, Header.BYTES)) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: a QED image needs a file that can grow, but this device has a fixed size"
                            .formatted(file.description()));
        }
        FreshFile.setLength(file, header.l1Offset() + header.tableBytes());
        byte[] name = header.nameBytes();
        if (name.length > 0) {
            file.write(header.nameOffset(), ByteBuffer.wrap(name), WriteFlag.NONE);
        }
        file.flush();
        file.write(0, header.encode(), WriteFlag.NONE);
        file.flush();
    }
}
