package dev.lockstep.repagent.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.function.IntPredicate;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import java.util.zip.CRC32C;

/// The contents of a machine's disks at one time.
///
/// @param volumes the checksum of each block, by volume name
record Contents(SortedMap<String, List<Long>> volumes) {
    static final int BLOCK_BYTES = 4096;
    private static final long UNREADABLE = -1;

    static Contents of(Map<String, SimulatedFile> disks) {
        SortedMap<String, List<Long>> volumes = new TreeMap<>();
        disks.forEach((name, disk) -> volumes.put(name, checksums(disk.peek(0, (int) disk.size()))));
        return new Contents(volumes);
    }

    /// Reads those of a machine's volumes that the hub exports.
    ///
    /// @param suffix such as `@monday`, or empty
    static Contents read(HubSite site, Machine machine, String suffix) {
        SortedMap<String, List<Long>> volumes = new TreeMap<>();
        for (String volume : machine.volumeNames) {
            try (BlockDevice disk = site.connect(machine.name + "/" + volume + suffix)) {
                volumes.put(volume, read(disk, 0, (int) disk.size()));
            } catch (IOException _) {
                // The callers check which volumes exist.
            }
        }
        return new Contents(volumes);
    }

    private static List<Long> read(BlockDevice disk, int offset, int length) {
        try {
            return checksums(DiskModel.read(disk, offset, length));
        } catch (BlockException _) {
            int half = length / BLOCK_BYTES / 2 * BLOCK_BYTES;
            return half == 0
                    ? List.of(UNREADABLE)
                    : Stream.concat(
                                    read(disk, offset, half).stream(),
                                    read(disk, offset + half, length - half).stream())
                            .toList();
        }
    }

    private static List<Long> checksums(byte[] data) {
        List<Long> blocks = new ArrayList<>();
        for (int at = 0; at < data.length; at += BLOCK_BYTES) {
            CRC32C checksum = new CRC32C();
            checksum.update(data, at, BLOCK_BYTES);
            blocks.add(checksum.getValue());
        }
        return blocks;
    }

    /// Whether there is a volume, and each has its size and its readable blocks in common with `whole`.
    boolean isPartOf(Contents whole) {
        return !volumes.isEmpty() && differences(whole).findAny().isEmpty();
    }

    /// Whether a volume exists here, and has its size and its readable blocks in common with `other`.
    boolean agrees(Contents other, String volume) {
        return volumes.containsKey(volume)
                && new Contents(new TreeMap<>(Map.of(volume, volumes.get(volume)))).isPartOf(other);
    }

    /// Names the volumes and the readable blocks that `whole` does not have.
    Stream<String> differences(Contents whole) {
        return volumes.keySet().stream().flatMap(name -> {
            List<Long> own = volumes.get(name);
            List<Long> other = whole.volumes.getOrDefault(name, List.of());
            return own.size() != other.size()
                    ? Stream.of("the size of " + name)
                    : blocks(
                            name,
                            block -> own.get(block) != UNREADABLE
                                    && !own.get(block).equals(other.get(block)));
        });
    }

    /// Names the blocks that could not be read, such as `V1:7`.
    List<String> unreadable() {
        return volumes.keySet().stream()
                .flatMap(name -> blocks(name, block -> volumes.get(name).get(block) == UNREADABLE))
                .toList();
    }

    private Stream<String> blocks(String name, IntPredicate filter) {
        return IntStream.range(0, volumes.get(name).size()).filter(filter).mapToObj(block -> name + ":" + block);
    }

    /// Returns these contents after `top` has been copied to the start of their volumes.
    Contents overwrittenBy(Contents top) {
        SortedMap<String, List<Long>> result = new TreeMap<>(volumes);
        top.volumes.forEach((name, blocks) -> result.merge(
                name,
                blocks,
                (old, _) -> Stream.concat(blocks.stream(), old.stream().skip(blocks.size()))
                        .toList()));
        return new Contents(result);
    }

    void requireEqual(Contents expected, Invariant invariant, String subject) {
        invariant.require(
                equals(expected),
                "%s has the volumes %s of %s, differs in %s, and cannot be read in %s"
                        .formatted(
                                subject,
                                volumes.keySet(),
                                expected.volumes.keySet(),
                                differences(expected).limit(8).toList(),
                                unreadable()));
    }
}
