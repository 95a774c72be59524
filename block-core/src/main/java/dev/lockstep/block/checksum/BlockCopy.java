package dev.lockstep.block.checksum;

/// What is known about one replica's copy of a block. It is the input of a [BlockVerdict].
///
/// @param content a number that is the same for copies with the same data, such as a digest
/// @param isCurrent whether the replica has received every write to the block that must be kept
public record BlockCopy(long content, Check check, Proof proof, boolean isCurrent) {
    /// A copy without usable data.
    public static final BlockCopy BAD = of(0, Check.BAD);

    /// What the replica's own checksum shows.
    public enum Check {
        /// The data matches a checksum that is up to date.
        CHECKED,
        /// The data matches a checksum that a crash may have left out of date. A dropped write looks the same.
        MATCHING,
        /// The data does not match a checksum that a crash may have left out of date. It is a newer write, or damage.
        UNSETTLED,
        /// The block has no checksum.
        UNCHECKED,
        /// The data matches its checksum, but an earlier comparison has not decided between it and another copy.
        DISPUTED,
        /// The block is unreadable, damaged or lost.
        BAD
    }

    /// What the checksum of a replica whose own data is bad shows about this copy.
    public enum Proof {
        NONE,
        CONFIRMED,
        REFUTED
    }

    /// Describes the copy of a replica in sync, about which no other checksum shows anything.
    public static BlockCopy of(long content, Check check) {
        return new BlockCopy(content, check, Proof.NONE, true);
    }

    boolean isUsable() {
        return check != Check.BAD && !(check == Check.UNCHECKED && proof == Proof.REFUTED);
    }

    boolean hasSameData(BlockCopy other) {
        return check != Check.BAD && other.check != Check.BAD && content == other.content;
    }
}
