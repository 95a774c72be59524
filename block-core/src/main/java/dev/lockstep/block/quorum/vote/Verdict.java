package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.Zeroes;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The outcome of the vote on one sector.
///
/// @param winner the index of the copy with the right data; -1 if there is none
/// @param mayRead whether a client may receive that data
/// @param mayOverwrite whether the evidence is strong enough to overwrite the other copies
record Verdict(int winner, boolean mayRead, boolean mayOverwrite) {
    /// What the state shows about a copy.
    enum Standing {
        /// It has every acknowledged write.
        CURRENT,
        /// It may lack a write.
        OUTDATED,
        /// Another program has exchanged or modified its image.
        CHANGED
    }

    /// @param content null if the copy was not read
    record Copy(Standing standing, @Nullable ByteBuffer content) {}

    /// Decides among the copies of all children.
    ///
    /// Current copies vote. The others can confirm the winner, which shows that they lack nothing there, and the
    /// changed ones break a tie. A changed copy also votes if a majority has its content, and the range is
    /// unsettled or no current copy has answered.
    /// The threshold falls to the number of current copies, unless the changed ones could have been used as a
    /// quorum of their own. A current copy that has not answered still counts against overwriting one that has.
    ///
    /// @param replicas the number of write-only children, which count towards the threshold but have no copy
    /// @param isUnsettled whether the version of any current copy is valid
    /// @param hasState whether interrupted writes are known, so that any other tie means rot and cannot be read
    static Verdict of(List<Copy> copies, Settings settings, int replicas, boolean isUnsettled, boolean hasState) {
        List<ByteBuffer> answers = contents(copies, _ -> true);
        List<ByteBuffer> notOutdated = contents(copies, it -> it != Standing.OUTDATED);
        // Unless each write reaches most copies, a majority can lack one that the state does not record yet.
        boolean isUndecided = settings.threshold() - replicas > copies.size() / 2
                && (isUnsettled || contents(copies, Standing.CURRENT::equals).isEmpty());
        // At a crash, a changed copy can lack such a write too, and a blank child would confirm it.
        List<ByteBuffer> witnesses = isUnsettled ? notOutdated : answers;
        List<@Nullable ByteBuffer> votes = new ArrayList<>();
        int current = 0;
        int changed = 0;
        for (Copy copy : copies) {
            boolean isConfirmed = isUndecided && Collections.frequency(witnesses, copy.content) > copies.size() / 2;
            boolean hasVote = copy.standing == Standing.CURRENT || (copy.standing == Standing.CHANGED && isConfirmed);
            votes.add(hasVote ? copy.content : null);
            current += hasVote ? 1 : 0;
            changed += copy.standing == Standing.CHANGED && !hasVote && !isUnsettled ? 1 : 0;
        }
        List<ByteBuffer> cast = votes.stream().flatMap(Stream::ofNullable).toList();
        if (cast.isEmpty()) {
            return new Verdict(-1, false, false);
        }
        ByteBuffer content = mostConfirmed(cast, isUnsettled || changed > 0 ? answers : List.of());
        int won = Collections.frequency(cast, content);
        int support = Collections.frequency(answers, content) + (isUnsettled ? cast.size() - won : 0);
        boolean isClear = isUnsettled || leads(cast, content) || (changed > 0 && leads(notOutdated, content));

        boolean isContested = changed >= settings.threshold();
        int electorate = current + (isContested ? changed : 0);
        int reachable = electorate - (answers.size() < settings.threshold() ? 0 : current - cast.size());
        int toRead = settings.votes() ? Math.min(settings.threshold(), reachable) : 1;
        int toOverwrite = Math.min(isContested ? electorate : settings.threshold(), electorate / 2 + 1);
        boolean mayRead = isClear ? support >= toRead : !hasState && won >= toRead;
        boolean isUndisputed = changed == 0 && won == reachable;
        return new Verdict(votes.indexOf(content), mayRead, isClear && (support >= toOverwrite || isUndisputed));
    }

    private static List<ByteBuffer> contents(List<Copy> copies, Predicate<Standing> isCounted) {
        return copies.stream()
                .filter(it -> isCounted.test(it.standing))
                .flatMap(it -> Stream.ofNullable(it.content))
                .toList();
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
