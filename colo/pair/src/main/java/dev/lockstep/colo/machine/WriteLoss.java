package dev.lockstep.colo.machine;

/// Which acknowledged writes a disk may have lost, in ascending order of severity.
///
/// A generation that begins after a loss carries a mark in its number. The mark is stored and replicated with
/// the history, so every host that learns of the generation, or of a descendant, also learns of the loss.
public enum WriteLoss {
    NONE(0),
    /// The writes since the last flush: the node crashed, or a write-back failed.
    UNFLUSHED(0x63726173L),
    /// Any write: a rollback to the checkpoint, a forced promotion, or a replaced disk.
    ANY(0x726f6c6cL);

    /// The upper 32 bits of a marked generation. They are part of the state file and of the link protocol.
    private final long mark;

    WriteLoss(long mark) {
        this.mark = mark;
    }

    /// Returns the loss that a generation is marked with.
    public static WriteLoss of(Nonce generation) {
        long upper = generation.high() >>> Integer.SIZE;
        return upper == ANY.mark ? ANY : upper == UNFLUSHED.mark ? UNFLUSHED : NONE;
    }

    /// Returns a generation that is marked with this loss, unless it has a more severe mark.
    public Nonce mark(Nonce generation) {
        return compareTo(of(generation)) <= 0
                ? generation
                : new Nonce(mark << Integer.SIZE | (generation.high() & 0xffffffffL), generation.low());
    }

    public WriteLoss max(WriteLoss other) {
        return compareTo(other) >= 0 ? this : other;
    }
}
