package dev.lockstep.colo.primary;

import static dev.lockstep.colo.integrity.BlockChecksums.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/// Makes the members compute the checksums that they lack, during one step of a verification. A new instance
/// has no members. Not thread-safe.
public final class MissingChecksums {
    /// For each member's [ScrubDevice], the first offset of the step that lacks a checksum.
    private final Map<BlockDevice, Long> firstUnchecked = new LinkedHashMap<>();

    private final Set<BlockDevice> changed = new LinkedHashSet<>();

    private boolean hasAllMembers;

    /// Queries the primary, and the peers whose [ScrubDevice] is open.
    ///
    /// @param offset where the step begins
    /// @param memberCount how many members the volume has
    public static MissingChecksums query(PairDevice pair, List<AttachedPeer> peers, long offset, int memberCount)
            throws BlockException {
        MissingChecksums missing = new MissingChecksums();
        List<BlockDevice> members = new ArrayList<>(List.of(ScrubDevice.ofPrimary(pair.localCopy)));
        peers.stream().map(AttachedPeer::scrub).filter(Objects::nonNull).forEach(members::add);
        missing.hasAllMembers = members.size() == memberCount;
        if (0 <= offset && offset < pair.size()) {
            for (BlockDevice member : members) {
                long next = ScrubDevice.nextUnchecked(member, offset);
                missing.firstUnchecked.put(
                        member, next < pair.size() ? Math.max(offset, next - next % BLOCK_BYTES) : next);
            }
        }
        return missing;
    }

    /// Returns the first offset at which a member lacks a checksum; at least the disk's size if there is none.
    long first() {
        return firstUnchecked.values().stream().min(Long::compare).orElse(Long.MAX_VALUE);
    }

    /// Computes the missing checksums of a range in which the members are equal.
    void adopt(long offset, long length) throws BlockException {
        long from = Math.ceilDiv(offset, BLOCK_BYTES) * BLOCK_BYTES;
        for (var member : firstUnchecked.entrySet()) {
            if (Math.max(from, member.getValue()) < offset + length) {
                ScrubDevice.adopt(member.getKey(), from, offset + length - from);
                changed.add(member.getKey());
            }
        }
    }

    /// Makes the members record a range in which nothing decides between their copies. That needs all of them: an
    /// absent one may have such a record from before a write that it has missed.
    void markUndecided(long offset, long length) throws BlockException {
        if (hasAllMembers) {
            for (BlockDevice member : firstUnchecked.keySet()) {
                ScrubDevice.markUndecided(member, offset, length);
                changed.add(member);
            }
        }
    }

    /// Makes the new checksums and records durable.
    void sync() throws BlockException {
        for (BlockDevice member : changed) {
            member.flush();
        }
    }
}
