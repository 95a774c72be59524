package dev.lockstep.block.quorum.vote;

import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The vote among the contents that several copies hold in one range.
///
/// @hidden
public final class ReadVote {
    private ReadVote() {}

    /// Returns the index of the first content with the most votes, or -1 if it has fewer than `threshold`.
    ///
    /// @param contents null for a copy that could not be read, and has no vote
    public static int winner(List<@Nullable ByteBuffer> contents, int threshold) {
        int winner = -1;
        long most = threshold - 1L;
        for (int index = 0; index < contents.size(); index++) {
            ByteBuffer content = contents.get(index);
            long votes = content == null
                    ? 0
                    : contents.stream().filter(content::equals).count();
            if (votes > most) {
                most = votes;
                winner = index;
            }
        }
        return winner;
    }
}
