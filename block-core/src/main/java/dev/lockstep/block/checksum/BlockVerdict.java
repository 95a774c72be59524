package dev.lockstep.block.checksum;

import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.IntStream;

/// Which copy of a block is right. Reads, resyncs, scrubs and the comparison of snapshots all decide with [#of], which
/// does no I/O. Copies are identified by their index.
///
/// @param right the copy to keep; [#NONE] if there is no evidence for any
/// @param wrong the copies that differ from it or cannot be read. Without a right copy: all if the block is lost,
///     otherwise none
public record BlockVerdict(int right, List<Integer> wrong) {
    public static final int NONE = -1;
    public static final BlockVerdict UNDECIDED = new BlockVerdict(NONE, List.of());

    /// The copies that vote on a block which the stored checksums do not decide.
    public enum Voters {
        ALL,

        /// Like [#ALL], but the majority must remain one without the copies that may have been made from an unverified
        /// copy. A scrub uses it in place of [#ALL] if every member stores checksums.
        INDEPENDENT,

        /// The copies without a stored checksum. A new member's copy has one, and only repeats the primary's.
        UNCHECKED,

        /// No copy votes, so a verification needs no second member in sync.
        NONE
    }

    /// Weighs the evidence in the order that `docs/design/checksums.md` explains.
    ///
    /// @param preferred the copy to keep if no evidence decides, or [#NONE]
    public static BlockVerdict of(List<BlockCopy> copies, Voters voters, int preferred) {
        List<Integer> all = IntStream.range(0, copies.size()).boxed().toList();
        List<BlockCopy> candidates = candidates(copies);
        if (candidates.isEmpty()) {
            return new BlockVerdict(NONE, all);
        }
        return unanimous(candidates)
                .or(() -> byVoteAfterCrash(candidates).filter(_ -> voters != Voters.NONE))
                .or(() -> unanimous(select(candidates, it -> it.proof() == Proof.CONFIRMED)))
                .or(() -> unanimous(having(candidates, Check.CHECKED)).filter(it -> isOriginal(it, candidates)))
                .or(() -> byVote(candidates, voters))
                .or(() -> preferred == NONE ? Optional.empty() : byPreference(candidates, copies.get(preferred)))
                .map(winner -> new BlockVerdict(
                        copies.indexOf(winner), select(all, copy -> !winner.hasSameData(copies.get(copy)))))
                .orElse(UNDECIDED);
    }

    /// An outdated copy is the last resort, because the checksum that confirms it may be outdated too.
    private static List<BlockCopy> candidates(List<BlockCopy> copies) {
        List<BlockCopy> current = select(copies, it -> it.isUsable() && it.isCurrent());
        return current.isEmpty() ? select(copies, it -> it.isUsable() && it.proof() == Proof.CONFIRMED) : current;
    }

    /// Two drives do not rot alike, whereas one can drop a write together with its checksum and its mark.
    private static Optional<BlockCopy> byVoteAfterCrash(List<BlockCopy> candidates) {
        return sharedBy(having(candidates, Check.MATCHING, Check.UNSETTLED), candidates.size() / 2 + 1);
    }

    private static Optional<BlockCopy> byVote(List<BlockCopy> candidates, Voters voters) {
        return switch (voters) {
            case ALL -> majority(candidates);
            case INDEPENDENT ->
                majority(select(candidates, it -> isOriginal(it, candidates)))
                        .flatMap(original -> majority(candidates).filter(original::hasSameData));
            case UNCHECKED -> {
                List<BlockCopy> unchecked = having(candidates, Check.UNCHECKED);
                yield unchecked.size() > 1 ? majority(unchecked) : Optional.empty();
            }
            case NONE -> Optional.empty();
        };
    }

    /// A checksum proves nothing about data that may have been copied from an unverified block.
    private static boolean isOriginal(BlockCopy copy, List<BlockCopy> candidates) {
        return copy.check() == Check.CHECKED
                ? select(candidates, copy::hasSameData).stream().allMatch(it -> it.check() == Check.CHECKED)
                : copy.check() != Check.DISPUTED;
    }

    /// A copy that matches even an outdated checksum holds data that a client has written.
    private static Optional<BlockCopy> byPreference(List<BlockCopy> candidates, BlockCopy preferred) {
        return Optional.of(preferred)
                .filter(candidates::contains)
                .map(it -> it.check() == Check.UNSETTLED
                        ? having(candidates, Check.CHECKED, Check.MATCHING).stream()
                                .findFirst()
                                .orElse(it)
                        : it);
    }

    private static Optional<BlockCopy> unanimous(List<BlockCopy> copies) {
        return sharedBy(copies, copies.size());
    }

    private static Optional<BlockCopy> majority(List<BlockCopy> copies) {
        return sharedBy(copies, copies.size() / 2 + 1);
    }

    /// Returns the first copy whose data at least `count` copies have.
    private static Optional<BlockCopy> sharedBy(List<BlockCopy> copies, int count) {
        return copies.stream()
                .filter(it -> select(copies, it::hasSameData).size() >= count)
                .findFirst();
    }

    private static List<BlockCopy> having(List<BlockCopy> copies, Check... checks) {
        return select(copies, it -> List.of(checks).contains(it.check()));
    }

    private static <T> List<T> select(List<T> items, Predicate<T> condition) {
        return items.stream().filter(condition).toList();
    }

    public boolean isDecided() {
        return right != NONE;
    }

    /// Whether no copy can have the right data.
    public boolean isLost() {
        return !isDecided() && !wrong.isEmpty();
    }
}
