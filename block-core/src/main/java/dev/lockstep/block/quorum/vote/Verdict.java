package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.Zeroes;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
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
    /// Only current copies vote. The others can confirm the winner, which shows that they lack nothing there,
    /// and the changed ones break a tie.
    /// The threshold falls to the number of current copies, unless the changed ones could have been used as a
    /// quorum of their own. A current copy that has not answered still counts against
    /// overwriting one that has.
    ///
    /// @param isUnsettled whether the version of any current copy is valid
    /// @param hasState whether interrupted writes are known, so that any other tie means rot and cannot be read
    static Verdict of(List<Copy> copies, Settings settings, boolean isUnsettled, boolean hasState) {
        List<@Nullable ByteBuffer> votes = new ArrayList<>();
        int current = 0;
        int changed = 0;
        int answers = 0;
        int silent = 0;
        for (Copy copy : copies) {
            votes.add(copy.standing == Standing.CURRENT ? copy.content : null);
            current += copy.standing == Standing.CURRENT ? 1 : 0;
            answers += copy.content == null ? 0 : 1;
            silent += copy.content == null && copy.standing == Standing.CURRENT ? 1 : 0;
            changed += copy.standing == Standing.CHANGED ? 1 : 0;
        }
        int winner = winner(votes, 1);
        if (winner < 0) {
            return new Verdict(-1, false, false);
        }
        if (isUnsettled || changed > 0) {
            winner = mostConfirmed(copies, votes);
        }
        ByteBuffer content = Objects.requireNonNull(votes.get(winner));
        int won = 0;
        int support = 0;
        for (int index = 0; index < copies.size(); index++) {
            boolean agrees = index == winner || content.equals(copies.get(index).content);
            boolean hasVoted = votes.get(index) != null;
            support += agrees || (isUnsettled && hasVoted) ? 1 : 0;
            if (agrees && hasVoted) {
                won++;
                votes.set(index, null);
            }
        }
        boolean isClear = isUnsettled || winner(votes, won) < 0 || (changed > 0 && leads(copies, content));
        boolean isContested = changed >= settings.threshold();
        int electorate = current + (isContested ? changed : 0);
        int reachable = electorate - (answers < settings.threshold() ? 0 : silent);
        int toRead = settings.votes() ? Math.min(settings.threshold(), reachable) : 1;
        int toOverwrite = Math.min(isContested ? electorate : settings.threshold(), electorate / 2 + 1);
        boolean mayRead = isClear ? support >= toRead : !hasState && won >= toRead;
        boolean isUndisputed = changed == 0 && won == reachable;
        return new Verdict(winner, mayRead, isClear && (support >= toOverwrite || isUndisputed));
    }

    /// Whether more copies have some data than any other, among those that have missed no write.
    private static boolean leads(List<Copy> copies, ByteBuffer content) {
        List<ByteBuffer> complete = copies.stream()
                .filter(it -> it.standing != Standing.OUTDATED)
                .flatMap(it -> Stream.ofNullable(it.content))
                .toList();
        int count = Collections.frequency(complete, content);
        return complete.stream().allMatch(it -> it.equals(content) || Collections.frequency(complete, it) < count);
    }

    /// Returns the index of the first content with the most votes, or -1 if it has fewer than `least`.
    private static int winner(List<@Nullable ByteBuffer> votes, int least) {
        int winner = -1;
        for (int index = 0, most = least - 1; index < votes.size(); index++) {
            int count = votes.get(index) == null ? 0 : Collections.frequency(votes, votes.get(index));
            if (count > most) {
                most = count;
                winner = index;
            }
        }
        return winner;
    }

    /// Breaks a tie by the copies without a vote. Data then wins over zeroes, which a file has where it lost its end.
    private static int mostConfirmed(List<Copy> copies, List<@Nullable ByteBuffer> votes) {
        List<@Nullable ByteBuffer> all = new ArrayList<>();
        copies.forEach(it -> all.add(it.content));
        return votes.indexOf(votes.stream()
                .flatMap(Stream::ofNullable)
                .max(Comparator.<ByteBuffer>comparingInt(it -> Collections.frequency(votes, it))
                        .thenComparingInt(it -> Collections.frequency(all, it))
                        .thenComparing(it -> !Zeroes.fill(it)))
                .orElseThrow());
    }
}
