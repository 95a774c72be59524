package dev.lockstep.block.quorum;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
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
    /// Only current copies vote. The others can confirm the winner, which shows that they lack nothing there.
    /// The threshold falls to the number of current copies, unless the changed ones could have been used as a
    /// quorum of their own. A current copy that has not answered still counts against a repair.
    ///
    /// @param isUnsettled whether the version of any current copy is valid
    /// @param isUnproven whether any of the current copies may be outdated, so that a tie cannot be read
    static Verdict of(List<Copy> copies, QuorumSettings settings, boolean isUnsettled, boolean isUnproven) {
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
        int winner = ReadVote.winner(votes, 1);
        if (winner < 0) {
            return new Verdict(-1, false, false);
        }
        if (isUnsettled) {
            winner = mostConfirmed(copies, votes, winner);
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
        boolean isClear = isUnsettled || ReadVote.winner(votes, won) < 0;
        boolean isContested = changed >= settings.threshold();
        int electorate = current + (isContested ? changed : 0);
        int reachable = electorate - (answers < settings.threshold() ? 0 : silent);
        int toRead = settings.votes() ? Math.min(settings.threshold(), reachable) : 1;
        int toOverwrite = Math.min(isContested ? electorate : settings.threshold(), electorate / 2 + 1);
        boolean mayRead = isClear ? support >= toRead : !isUnproven && won >= toRead;
        return new Verdict(winner, mayRead, isClear && support >= toOverwrite);
    }

    /// Breaks a tie by the copies without a vote, one of which may be a current child under another name.
    private static int mostConfirmed(List<Copy> copies, List<@Nullable ByteBuffer> votes, int first) {
        List<@Nullable ByteBuffer> all = new ArrayList<>();
        copies.forEach(it -> all.add(it.content));
        int best = first;
        for (int index = first + 1; index < votes.size(); index++) {
            ByteBuffer vote = votes.get(index);
            if (vote != null
                    && !vote.equals(votes.get(best))
                    && Collections.frequency(votes, vote) == Collections.frequency(votes, votes.get(best))
                    && Collections.frequency(all, vote) > Collections.frequency(all, votes.get(best))) {
                best = index;
            }
        }
        return best;
    }
}
