package dev.lockstep.control.disk;

import dev.lockstep.block.file.BriefCalls;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.ImagePlace;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicReference;

/// Recognises the unfinished copy of a disk on existing storage, which the next attempt may overwrite.
///
/// A file in the state directory, which is named after the storage's identity, records whose copy that is. Unless the
/// server has crashed, its second line is a checksum of the copy's start, which another use of the storage changes.
record TargetClaim(DiskServer server, Options storage, String name) {
    private static final int START_BYTES = 1 << 20;
    private static final Duration READ_TIMEOUT = Duration.ofSeconds(2);

    /// Fails unless a copy of a disk may overwrite the storage. Changes nothing.
    ///
    /// @return the size of the storage in bytes
    long check(Node source, BlankCheck blank) throws IOException {
        server.names().exports().requireForeign(storage);
        List<String> claim = Files.exists(file()) ? Files.readAllLines(file()) : List.of();
        try (OpenImage opened = OpenImage.open(storage, Inherited.NOTHING, server.drivers())) {
            Gate target = opened.connect(false);
            boolean isOwn = claim.contains(identity(source)) && (claim.size() == 1 || claim.contains(checksum(target)));
            if (!isOwn) {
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
            DiskServer.store(file(), Files.readString(file()) + checksum.get() + "\n");
        }
    }

    private static String checksum(Gate target) throws IOException {
        ByteBuffer start = ByteBuffer.allocate((int) Math.min(START_BYTES, target.size()));
        target.read(0, start);
        return UUID.nameUUIDFromBytes(start.array()).toString();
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
