package dev.lockstep.control.disk;

import dev.lockstep.block.file.BriefCalls;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.node.CopyClaim;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicReference;

/// Recognises the unfinished copy of a disk on existing storage, which the next attempt may overwrite.
///
/// Unless the server has crashed, the [CopyClaim] is sealed with a checksum of the copy's start.
record TargetClaim(DiskServer server, Options storage, String name, CopyClaim stored) {
    private static final int START_BYTES = 1 << 20;
    private static final Duration READ_TIMEOUT = Duration.ofSeconds(2);

    /// Fails unless a copy of a disk may overwrite the storage. Changes nothing.
    ///
    /// @return the size of the storage in bytes
    long check(BlankCheck blank) throws IOException {
        server.names().exports().requireForeign(storage);
        try (OpenImage opened = OpenImage.open(storage, Inherited.NOTHING, server.drivers())) {
            Gate target = opened.connect(false);
            if (!stored.exists(() -> checksum(target))) {
                blank.requireBlank(target, name);
            }
            return target.size();
        }
    }

    /// Adds the checksum to the claim of a copy that has been given up, unless the storage fails or hangs.
    void seal() throws IOException {
        AtomicReference<String> checksum = new AtomicReference<>();
        boolean isRead = BriefCalls.test(checksum, READ_TIMEOUT, () -> {
            try (OpenImage opened = OpenImage.open(
                    storage.with("force-share", "on"), Inherited.NOTHING.withReadOnly(true), server.drivers())) {
                checksum.set(checksum(opened.connect(true)));
                return true;
            } catch (IOException _) {
                return false;
            }
        });
        if (isRead) {
            stored.seal(String.valueOf(checksum.get()));
        }
    }

    private static String checksum(Gate target) throws IOException {
        ByteBuffer start = ByteBuffer.allocate((int) Math.min(START_BYTES, target.size()));
        target.read(0, start);
        return UUID.nameUUIDFromBytes(start.array()).toString();
    }
}
