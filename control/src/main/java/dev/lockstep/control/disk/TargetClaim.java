package dev.lockstep.control.disk;

import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.ImagePlace;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;

/// Decides whether existing storage may be overwritten: it has no signature, or holds an unfinished copy of this disk.
/// A file in the state directory, which is named after the storage's identity, records whose copy that is.
record TargetClaim(DiskServer server, Options storage, String name) {
    private static final int BLOCK_BYTES = 1 << 20;

    /// How many allocated blocks of a regular file are searched for data.
    private static final int FILE_BLOCKS_MAX = 16;

    /// Fails unless a copy of a disk may overwrite the storage. Changes nothing.
    ///
    /// @return the size of the storage in bytes
    long check(Node source, boolean force) throws IOException {
        server.names().exports().requireForeign(storage);
        boolean isOwn = Files.exists(file()) && Files.readAllLines(file()).contains(identity(source));
        try (OpenImage opened = OpenImage.open(storage, Inherited.NOTHING, server.drivers())) {
            Gate target = opened.connect(false);
            if (!force && !isOwn) {
                requireBlank(target);
            }
            return target.size();
        }
    }

    private void requireBlank(Gate target) throws IOException {
        String signature = Signatures.find(target);
        if (signature != null || (Files.isRegularFile(Path.of(name)) && hasData(target))) {
            throw new IOException("%s contains data%s. Choose another target, or let `move --force` overwrite it"
                    .formatted(name, signature == null ? "" : " (" + signature + ")"));
        }
    }

    /// Whether the first allocated blocks have data. Unlike a reused device, a file has no data that nobody owns.
    private static boolean hasData(Gate file) throws IOException {
        for (long at = 0, blocks = 0; at < file.size() && blocks < FILE_BLOCKS_MAX; ) {
            Extent extent =
                    file.extents(at, Math.min(1 << 30, file.size() - at)).getFirst();
            int length = (int) Math.min(BLOCK_BYTES, extent.length());
            if (extent.kind() == Extent.Kind.DATA) {
                ByteBuffer block = ByteBuffer.allocate(length);
                file.read(at, block.duplicate());
                if (!block.equals(ByteBuffer.allocate(length))) {
                    return true;
                }
                blocks++;
            }
            at += extent.kind() == Extent.Kind.DATA ? length : extent.length();
        }
        return false;
    }

    /// Records that the storage receives a copy of a disk.
    void take(Node source) throws IOException {
        DiskServer.store(file(), identity(source) + "\n");
    }

    private String identity(Node source) {
        return ImagePlace.of(server.name(source)).identity();
    }

    /// Ends the claim, once the storage holds the disk or is empty.
    void release() throws IOException {
        Files.deleteIfExists(file());
    }

    private Path file() {
        return DiskServer.stateFile(ImagePlace.of(ImagePlace.locate(storage)).identity(), ".moving");
    }
}
