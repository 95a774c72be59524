package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.Zeroes;
import java.nio.ByteBuffer;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The decision on one sector. `docs/design/quorum.md` has the same rules.
///
/// @param content the right data; null if there is none
/// @param isProven whether it has the block's checksum
/// @param mayRead whether a client may receive that data
/// @param mayOverwrite whether the evidence is strong enough to overwrite the other copies
record Verdict(@Nullable ByteBuffer content, boolean isProven, boolean mayRead, boolean mayOverwrite) {
    private static final Verdict NONE = new Verdict(null, false, false, false);

    /// One child's version of the sector.
    ///
    /// @param isCurrent whether the child has every acknowledged write there
    /// @param content null if the copy was not read
    /// @param matches whether its block has the stored checksum
    record Copy(boolean isCurrent, @Nullable ByteBuffer content, boolean matches) {}

    /// What the state shows about the sector.
    ///
    /// @param isChecked whether its checksum is valid
    /// @param isUnsettled whether the version of any current copy is valid
    /// @param hasState whether interrupted writes are known, so that any other tie means rot and cannot be read
    /// @param hasQuorum whether so many children have responded that no other server can have taken over
    record Facts(boolean isChecked, boolean isUnsettled, boolean hasState, boolean hasQuorum) {}

    /// Decides among the copies of all children.
    static Verdict of(List<Copy> copies, Settings settings, Facts facts) {
        List<ByteBuffer> answers = contents(copies.stream());
        for (Copy copy : copies) {
            if (copy.matches && (facts.isChecked || (copy.isCurrent && !isOutnumbered(answers, copy)))) {
                return new Verdict(copy.content, true, facts.hasQuorum, true);
            }
        }
        List<ByteBuffer> votes = contents(copies.stream().filter(Copy::isCurrent));
        if (votes.isEmpty()) {
            return NONE;
        }
        ByteBuffer content = mostConfirmed(votes, facts.isUnsettled ? answers : List.of());
        int won = Collections.frequency(votes, content);
        if (facts.isChecked && won < 2) {
            // Only two witnesses outweigh the checksum.
            return NONE;
        }
        int current = (int) copies.stream().filter(Copy::isCurrent).count();
        int support = Collections.frequency(answers, content) + (facts.isUnsettled ? votes.size() - won : 0);
        boolean isClear = facts.isUnsettled || leads(votes, content);
        // The threshold falls to the number of current copies. One that has not answered still counts against
        // overwriting one that has.
        int reachable = answers.size() < settings.threshold() ? current : votes.size();
        int toRead = settings.votes() ? Math.min(settings.threshold(), reachable) : 1;
        int toOverwrite = Math.min(settings.threshold(), current / 2 + 1);
        boolean isEnough = isClear ? support >= toRead : !facts.hasState && won >= toRead;
        boolean mayOverwrite = isClear && (support >= toOverwrite || won == reachable);
        return new Verdict(content, false, isEnough && (facts.hasQuorum || !facts.hasState), mayOverwrite);
    }

    private static List<ByteBuffer> contents(Stream<Copy> copies) {
        return copies.flatMap(it -> Stream.ofNullable(it.content)).toList();
    }

    /// Whether more children have some other content, which another program may have written to them.
    private static boolean isOutnumbered(List<ByteBuffer> all, Copy copy) {
        int count = Collections.frequency(all, copy.content);
        return all.stream().anyMatch(it -> Collections.frequency(all, it) > count);
    }

    /// Whether one content occurs more often than any other.
    private static boolean leads(List<ByteBuffer> all, ByteBuffer content) {
        int count = Collections.frequency(all, content);
        return all.stream().allMatch(it -> it.equals(content) || Collections.frequency(all, it) < count);
    }

    /// Returns the first content with the most votes. If there are witnesses, they break a tie, and data then wins over
    /// zeroes, which a file has where it lost its end.
    private static ByteBuffer mostConfirmed(List<ByteBuffer> votes, List<ByteBuffer> witnesses) {
        return Collections.max(
                votes,
                Comparator.<ByteBuffer>comparingInt(it -> Collections.frequency(votes, it))
                        .thenComparingInt(it -> Collections.frequency(witnesses, it))
                        .thenComparing(it -> !witnesses.isEmpty() && !Zeroes.fill(it)));
    }
}
