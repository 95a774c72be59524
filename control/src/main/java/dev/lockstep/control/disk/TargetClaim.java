package dev.lockstep.control.disk;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import java.util.zip.CRC32C;

/// Decides whether existing storage may be overwritten: it is blank, or holds an unfinished copy of this disk.
///
/// A file records the attempt, with checksums of the disk's first blocks and of others at even distances. The storage
/// may have been reused since. It may therefore differ from the disk only in those of these blocks that the guest has
/// changed, and by zeroes where nothing was copied.
record TargetClaim(DiskServer server, DiskOperation operation, Node source, String name) {
    private static final int BLOCK_BYTES = 64 << 10;
    private static final int SECTOR_BYTES = 512;
    private static final int SAMPLE_BLOCKS = 512;
    private static final String FORMATTING = "formatting";
    private static final ByteBuffer ZEROES = ByteBuffer.allocate(BLOCK_BYTES);

    /// Checks the storage, and records that it is being formatted.
    void take(Options storage, Options image, boolean force) throws IOException {
        server.names().exports().requireForeign(storage);
        boolean isBlank;
        try (OpenImage opened = OpenImage.open(storage, Inherited.NOTHING, server.drivers())) {
            Gate target = opened.connect(false);
            isBlank = force || firstData(target) == target.size();
        }
        if (!isBlank && (recorded().isEmpty() || !isOwnCopy(image))) {
            throw new IOException(
                    "%s contains data. Choose another target, or let `move --force` overwrite it".formatted(name));
        }
        store(isBlank ? List.of() : recorded(), FORMATTING);
    }

    private boolean isOwnCopy(Options image) throws IOException {
        List<String> recorded = recorded();
        try (OpenImage opened = OpenImage.open(image, Inherited.NOTHING.withReadOnly(true), server.drivers())) {
            Gate target = opened.connect(true);
            // What LUKS has not written is zero only in its file.
            Gate stored = opened.image().driver().equals("luks")
                    ? opened.image().children().getOrDefault("file", target)
                    : target;
            boolean hasEvidence = false;
            for (long at : LongStream.concat(sampleOffsets(), LongStream.of(firstData(target)))
                    .toArray()) {
                ByteBuffer present = read(disk(), at);
                ByteBuffer copy = read(target, at);
                ByteBuffer written = stored.equals(target) ? copy : read(stored, at + stored.size() - target.size());
                String checksum = checksum(at, present);
                if (isPartOf(present, copy, written) || recorded.contains(checksum(at, copy))) {
                    hasEvidence = true;
                } else if (recorded.stream().noneMatch(it -> it.startsWith(at + " ") && !it.equals(checksum))) {
                    return false;
                }
            }
            return hasEvidence;
        } catch (BlockException _) {
            return recorded.contains(FORMATTING);
        }
    }

    /// Whether each sector of a copy is equal to the original's, or is zero in `written`.
    private static boolean isPartOf(ByteBuffer original, ByteBuffer copy, ByteBuffer written) {
        for (int at = 0; at < BLOCK_BYTES; at += SECTOR_BYTES) {
            if (!copy.slice(at, SECTOR_BYTES).equals(original.slice(at, SECTOR_BYTES))
                    && !written.slice(at, SECTOR_BYTES).equals(ZEROES.slice(at, SECTOR_BYTES))) {
                return false;
            }
        }
        return true;
    }

    /// Adds the disk's checksums to those of earlier attempts, whose blocks may still be in the storage.
    void beginCopy() throws IOException {
        List<String> lines = new ArrayList<>(recorded());
        store(lines, "");
        for (long at : sampleOffsets().toArray()) {
            lines.add(checksum(at, read(disk(), at)));
        }
        store(lines, "");
    }

    void end(boolean isServed) throws IOException {
        if (isServed) {
            Files.deleteIfExists(file());
            return;
        }
        operation.note("%s is incomplete, and must not be used as the disk.".formatted(name));
        if (recorded().contains(FORMATTING)) {
            store(recorded(), "");
        }
    }

    /// Returns the lines of the record, or none if the last attempt on this storage was another disk's.
    private List<String> recorded() throws IOException {
        List<String> lines = Files.exists(file()) ? Files.readAllLines(file()) : List.of();
        return lines.contains(server.name(source)) ? lines : List.of();
    }

    private void store(List<String> lines, String stage) throws IOException {
        Stream<String> kept = lines.stream().filter(it -> !it.equals(FORMATTING));
        AtomicFile.replace(
                file(),
                String.join(
                        "\n",
                        Stream.concat(Stream.of(server.name(source), stage), kept)
                                .distinct()
                                .toList()));
    }

    private Path file() throws IOException {
        return DiskServer.stateFile(name, ".moving");
    }

    private Gate disk() {
        return new Gate(source.device());
    }

    private LongStream sampleOffsets() {
        long blocks = Math.ceilDiv(source.device().size(), BLOCK_BYTES);
        long distance = Math.ceilDiv(blocks - SAMPLE_BLOCKS, SAMPLE_BLOCKS);
        return LongStream.iterate(0, it -> it < blocks, it -> it + (it < SAMPLE_BLOCKS ? 1 : distance))
                .map(it -> it * BLOCK_BYTES);
    }

    /// Returns the offset of the first block that is not zero, or the image's size.
    private long firstData(Gate image) throws IOException {
        for (long at = 0; at < image.size(); ) {
            Extent extent =
                    image.extents(at, Math.min(1 << 30, image.size() - at)).getFirst();
            for (at -= at % BLOCK_BYTES; extent.kind() == Extent.Kind.DATA && at < extent.end(); at += BLOCK_BYTES) {
                if (!read(image, at).equals(ZEROES)) {
                    return at;
                }
            }
            at = Math.max(at, extent.end());
        }
        return image.size();
    }

    private ByteBuffer read(Gate image, long offset) throws IOException {
        operation.checkCancelled();
        ByteBuffer block = ByteBuffer.allocate(BLOCK_BYTES);
        if (offset < image.size()) {
            image.read(offset, block.slice(0, Math.clamp(image.size() - offset, 0, BLOCK_BYTES)));
        }
        return block;
    }

    private static String checksum(long offset, ByteBuffer block) {
        CRC32C sum = new CRC32C();
        sum.update(block.duplicate());
        return offset + " " + sum.getValue();
    }
}
