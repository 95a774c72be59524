package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

/// What becomes of a child at a start, after a reconnect, and when it is added. [#of] is the only rule for that.
enum Admission {
    /// It is the recorded child, and keeps its missed ranges.
    RESUME,
    /// It has missed everything, and is not a source until it has been filled.
    FILL,
    /// It belongs to the quorum, but another program has changed it. It has no vote until it is in sync.
    DISTRUST,
    /// A range of it is compared before it is written, and until then is read only together with other children.
    COMPARE,
    /// It is left as it is until more of it has been compared.
    WAIT,
    /// It differs without an explanation, and is not written.
    REJECT;

    /// The largest difference that is taken for rot in a child that otherwise has the quorum's data.
    private static final int ROT_BYTES_MAX = 64 << 10;

    /// What the state and the operating system show about a child, before it is read.
    enum Claim {
        /// It has the recorded identity and modification time.
        UNMODIFIED,
        /// It has the recorded identity, and no modification time is known.
        IDENTIFIED,
        /// It has the recorded identity, and another modification time.
        MODIFIED,
        /// Only its name or a copied state file connects it with the quorum, or there is no state.
        NAMED,
        /// It is not the recorded child.
        STRANGER,
        /// It may be overwritten: it is a replacement or partly filled, or the quorum has continued without it.
        EXPENDABLE;

        boolean needsSurvey() {
            return this == IDENTIFIED || this == NAMED || this == STRANGER;
        }
    }

    /// What the [Fingerprints] of recent writes show about a child.
    enum Recency {
        /// Nothing speaks against it.
        PLAUSIBLE,
        /// It has none of the contents with which it was last seen.
        UNRECOGNISED,
        /// It lacks a write that another current child has.
        BEHIND,
        /// It contradicts the state, and nothing shows which of the two is right.
        DISPUTED
    }

    /// What the contents of a child show so far.
    ///
    /// @param isComplete whether all of it has been compared
    /// @param isBlank whether only zeroes were found
    /// @param sharedBytes the data other than zeroes that it has in common with the quorum
    /// @param differingBytes the differences that no missed or interrupted write explains
    record Evidence(boolean isComplete, boolean isBlank, long sharedBytes, long differingBytes, Recency recency) {
        private boolean exceedsRot() {
            return differingBytes > Math.clamp(sharedBytes, SECTOR_BYTES, ROT_BYTES_MAX);
        }
    }

    /// Whether the child receives writes.
    boolean isWritten() {
        return this != WAIT && this != REJECT;
    }

    static Admission of(Claim claim, Evidence found) {
        if (found.recency == Recency.DISPUTED) {
            return REJECT;
        }
        boolean differs = found.differingBytes > 0;
        boolean isBehind = found.recency == Recency.BEHIND;
        return switch (claim) {
            case UNMODIFIED -> RESUME;
            case EXPENDABLE -> FILL;
            case MODIFIED -> found.isBlank ? FILL : DISTRUST;
            case STRANGER -> differs && !found.isBlank ? REJECT : found.isComplete ? FILL : WAIT;
            case IDENTIFIED -> {
                if (isBehind || (differs && found.isBlank)) {
                    yield isBehind || found.isComplete ? FILL : WAIT;
                }
                boolean isProven = found.isComplete || !differs;
                yield found.exceedsRot() ? DISTRUST : isProven ? RESUME : COMPARE;
            }
            case NAMED -> {
                boolean isUnrelated = found.recency == Recency.UNRECOGNISED && found.sharedBytes == 0;
                if (!found.isBlank && (found.exceedsRot() || isUnrelated)) {
                    yield found.isComplete || found.differingBytes > ROT_BYTES_MAX ? REJECT : WAIT;
                }
                if (isBehind || (differs && found.isBlank)) {
                    yield found.isComplete ? FILL : WAIT;
                }
                yield found.isComplete ? RESUME : COMPARE;
            }
        };
    }
}
