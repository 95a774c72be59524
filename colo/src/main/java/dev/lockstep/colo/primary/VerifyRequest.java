package dev.lockstep.colo.primary;

import java.util.Optional;

/// The arguments of one step of a verification, which lasts about a second at most.
///
/// @param repair whether to rewrite the copies that are wrong
/// @param alwaysVotes whether two members vote too. Otherwise the primary's copy of two is taken to be right
/// @param preferred the member whose copy is right where there is no majority
/// @param dataBytesMax the step ends when it has read this much of each copy
/// @hidden
public record VerifyRequest(
        long offset, boolean repair, boolean alwaysVotes, Optional<String> preferred, long dataBytesMax) {
    /// Returns the step of `colo-verify`.
    public static VerifyRequest of(long offset, boolean repair) {
        return new VerifyRequest(offset, repair, false, Optional.empty(), Long.MAX_VALUE);
    }

    /// Returns a step that repairs only what the copies can decide among themselves.
    public static VerifyRequest scrub(long offset, long dataBytesMax) {
        return new VerifyRequest(offset, true, true, Optional.empty(), dataBytesMax);
    }

    /// Whether this is a step of a [#scrub].
    boolean isScrub() {
        return alwaysVotes && preferred.isEmpty();
    }

    /// Returns a repair in which a member's copy wins where there is no majority.
    public static VerifyRequest preferring(long offset, String member) {
        return new VerifyRequest(offset, true, true, Optional.of(member), Long.MAX_VALUE);
    }
}
