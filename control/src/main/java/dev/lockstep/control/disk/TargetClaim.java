package dev.lockstep.control.disk;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.OpenImage;
import dev.lockstep.nbd.RequestStatistics;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.LongSupplier;

/// Decides whether existing storage may be overwritten: it is blank, or holds an unfinished copy of this disk.
///
/// A file records the attempt, with checksums of the disk's first data. The storage may have been reused since, so its
/// own first data must also match these checksums or the disk.
record TargetClaim(DiskServer server, DiskOperation operation, Node source, String name) {
    private static final int BLOCK_BYTES = 64 << 10;
    private static final int SAMPLE_BLOCKS = 256;
    private static final String FORMATTING = "formatting";
    private static final ByteBuffer ZEROES = ByteBuffer.allocate(BLOCK_BYTES);

    /// Checks the storage, and records that it is being formatted.
    void take(Options storage, Options image, boolean force) throws IOException {
        boolean isBlank;
        try (OpenImage opened = OpenImage.open(storage, Inherited.NOTHING, server.drivers())) {
            Gate target = opened.connect(false);
            requireForeign(target);
            isBlank = force || sample(target, 1).isEmpty();
        }
        if (!isBlank && !isOwnCopy(image)) {
            throw new IOException(
                    "%s contains data. Choose another target, or let `move --force` overwrite it".formatted(name));
        }
        AtomicFile.replace(file(), (isBlank ? "" : Files.readString(file()) + "\n") + FORMATTING);
    }

    /// An export has many addresses, so this looks for a read of one byte in the server's own statistics.
    private void requireForeign(Gate target) throws IOException {
        LongSupplier oddBytes = () -> server.names().exports().entries().stream()
                        .mapToLong(it -> it.statistics()
                                .sums(RequestStatistics.Operation.READ)
                                .bytes())
                        .sum()
                % 2;
        long before = oddBytes.getAsLong();
        if (ImageName.hasProtocol(name) && target.size() > 0) {
            target.read(0, ByteBuffer.allocate(1));
            String _ = checksum(target, 0);
            if (oddBytes.getAsLong() != before) {
                throw new IOException("%s is an export of this server. Choose another target".formatted(name));
            }
        }
    }

    private boolean isOwnCopy(Options image) throws IOException {
        if (!Files.exists(file())) {
            return false;
        }
        List<String> recorded = Files.readAllLines(file());
        try (OpenImage opened = OpenImage.open(image, Inherited.NOTHING.withReadOnly(true), server.drivers())) {
            int balance = 0;
            for (var block : sample(opened.connect(true), SAMPLE_BLOCKS).entrySet()) {
                balance +=
                        recorded.contains(block.getValue()) || block.getValue().equals(checksum(disk(), block.getKey()))
                                ? 1
                                : -1;
            }
            return balance >= 0;
        } catch (BlockException _) {
            return recorded.contains(FORMATTING);
        }
    }

    void beginCopy() throws IOException {
        AtomicFile.replace(
                file(), String.join("\n", sample(disk(), SAMPLE_BLOCKS).values()));
    }

    void end(boolean isServed) throws IOException {
        if (isServed) {
            Files.deleteIfExists(file());
        } else {
            operation.note("%s is incomplete, and must not be used as the disk.".formatted(name));
        }
    }

    private Path file() throws IOException {
        return DiskServer.stateFile(server.name(source) + "\n" + name, ".moving");
    }

    private Gate disk() {
        return new Gate(source.device());
    }

    /// Returns the checksums of the first blocks that are not zero, by offset.
    private Map<Long, String> sample(Gate image, int count) throws IOException {
        Map<Long, String> blocks = new HashMap<>();
        for (long at = 0; at < image.size() && blocks.size() < count; ) {
            Extent extent =
                    image.extents(at, Math.min(1 << 30, image.size() - at)).getFirst();
            for (at -= at % BLOCK_BYTES;
                    extent.kind() == Extent.Kind.DATA && at < extent.end() && blocks.size() < count;
                    at += BLOCK_BYTES) {
                operation.checkCancelled();
                String checksum = checksum(image, at);
                if (!checksum.isEmpty()) {
                    blocks.put(at, checksum);
                }
            }
            at = Math.max(at, extent.end());
        }
        return blocks;
    }

    /// Returns a block's offset and checksum, or nothing if it is zero.
    private static String checksum(Gate image, long offset) throws BlockException {
        ByteBuffer block = ByteBuffer.allocate(BLOCK_BYTES);
        if (offset < image.size()) {
            image.read(offset, block.slice(0, Math.clamp(image.size() - offset, 0, BLOCK_BYTES)));
        }
        return block.equals(ZEROES) ? "" : offset + " " + UUID.nameUUIDFromBytes(block.array());
    }
}
