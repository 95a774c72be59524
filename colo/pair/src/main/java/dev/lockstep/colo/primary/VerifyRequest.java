package dev.lockstep.colo.primary;

import dev.lockstep.block.checksum.BlockVerdict.Voters;
import java.util.Optional;

/// The arguments of one step of a verification, which lasts about a second at most.
///
/// @param repair whether to rewrite the copies that are wrong
/// @param preferred the member whose copy is right where neither the checksums nor a vote decide
/// @param dataBytesMax the step ends when it has read this much of each copy
public record VerifyRequest(long offset, boolean repair, Voters voters, Optional<String> preferred, long dataBytesMax) {
    /// Returns the step in which only the stored checksums and the preferred member decide.
    public VerifyRequest withoutVote() {
        return new VerifyRequest(offset, repair, Voters.NONE, preferred, dataBytesMax);
    }

    /// Returns the step of `colo-verify`.
    public static VerifyRequest of(long offset, boolean repair) {
        return new VerifyRequest(offset, repair, Voters.ALL, Optional.empty(), Long.MAX_VALUE);
    }

    /// Returns a step that repairs only what the copies can decide among themselves.
    public static VerifyRequest scrub(long offset, long dataBytesMax) {
        return new VerifyRequest(offset, true, Voters.ALL, Optional.empty(), dataBytesMax);
    }

    /// Returns a repair in which a member's copy wins where there is no other evidence.
    public static VerifyRequest preferring(long offset, String member) {
        return new VerifyRequest(offset, true, Voters.ALL, Optional.of(member), Long.MAX_VALUE);
    }
}
