package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.block.quorum.vote.ChecksumTable.PAGE_BLOCKS;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.checksum.ChecksumFile;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;

/// Where the data that the children have returned for a range has the checksums of the table. All ranges are in bytes.
final class Matches {
    /// Where the table is valid, so that data without its checksum is wrong.
    final RangeSet checked = new RangeSet();

    private final Map<Voter, Content> contents = new HashMap<>();

    /// What one or more children have returned: the checksum of each block, and where those are the stored ones.
    @SuppressWarnings("ArrayRecordComponent")
    private record Content(int[] checksums, RangeSet matching) {}

    /// Compares the whole blocks of a range. The caller holds its lock.
    ///
    /// @param length 0 to compare nothing
    Matches(ChildIo io, Readings readings, long offset, int length) {
        Run blocks = io.checksums.innerBlocks(offset, offset + length);
        long first = blocks.first() * BLOCK_BYTES;
        long end = Math.min(offset + length, blocks.end() * BLOCK_BYTES);
        int[] stored = first < end ? io.checksums.stored(first, (int) (end - first)) : null;
        if (stored == null) {
            return;
        }
        checked.addAll(io.ledger.checks.checkedRanges(first, end));
        // Equal contents share a buffer, so each is checksummed once.
        var distinct = new IdentityHashMap<ByteBuffer, Content>();
        for (Voter voter : io.ledger.voters()) {
            ByteBuffer data = readings.of(voter, 0, length);
            if (data != null) {
                Content content = distinct.computeIfAbsent(data, _ -> {
                    ByteBuffer inner = data.slice((int) (first - offset), (int) (end - first));
                    return new Content(ChecksumFile.checksums(inner), new RangeSet());
                });
                contents.put(voter, content);
            }
        }
        List<Content> found = List.copyOf(distinct.values());
        if (checked.count() == end - first && found.stream().allMatch(it -> Arrays.equals(it.checksums, stored))) {
            found.forEach(it -> it.matching.add(first, end));
            return;
        }
        Map<Long, List<int[]>> otherPages = new HashMap<>();
        for (int index = 0; index < stored.length && !found.isEmpty(); index++) {
            long block = blocks.first() + index;
            Run bytes = new Run(block * BLOCK_BYTES, Math.min(end, (block + 1) * BLOCK_BYTES));
            if (!checked.intersects(bytes.first(), bytes.end())) {
                boolean mayBeOld = io.ledger.checks.isUnconfirmed(bytes) && mayBeOverwritten(io, index, stored[index]);
                if (!mayBeOld && io.checksums.breaksTie(stored[index], bytes)) {
                    boolean _ = match(found, index, stored[index], bytes);
                }
            } else if (!match(found, index, stored[index], bytes)) {
                for (int[] page :
                        otherPages.computeIfAbsent(block / PAGE_BLOCKS, _ -> io.checksums.pageInAllCopies(block))) {
                    int other = page[(int) (block % PAGE_BLOCKS)];
                    if (other != 0 && match(found, index, other, bytes)) {
                        break;
                    }
                }
            }
        }
    }

    /// Whether the members that do not show a block's checksum are enough for a write of another server.
    private boolean mayBeOverwritten(ChildIo io, int index, int checksum) {
        long others = io.ledger.members().stream()
                .map(contents::get)
                .filter(it -> it == null || it.checksums[index] != checksum)
                .count();
        return others >= io.settings.threshold();
    }

    /// Notes the contents whose block has a checksum, and returns whether there are any.
    private static boolean match(List<Content> found, int index, int checksum, Run bytes) {
        boolean isFound = false;
        for (Content content : found) {
            if (content.checksums[index] == checksum) {
                content.matching.add(bytes.first(), bytes.end());
                isFound = true;
            }
        }
        return isFound;
    }

    RangeSet of(Voter voter) {
        Content content = contents.get(voter);
        return content == null ? new RangeSet() : content.matching;
    }
}
