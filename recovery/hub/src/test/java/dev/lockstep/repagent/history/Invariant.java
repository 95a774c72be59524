package dev.lockstep.repagent.history;

/// What a history checks. A failure begins with the name of the violated invariant.
enum Invariant {
    /// Each listed recovery point reads as the disks once were, and always the same.
    POINT,
    /// The last good point is never deleted. Others go early only for space, and the status reports it.
    KEPT,
    /// A failover, a failback or a recovery test loses no write that the operator has not given up.
    DATA,
    /// A deposed guest never writes again.
    WRITER,
    /// The hub asks for consent only after a move that permits it.
    CONSENT,
    /// The status is true.
    TRUTH,
    /// When the faults have ended, following the advice protects the machine again.
    ADVICE;

    void require(boolean holds, String violation) {
        if (!holds) {
            throw new AssertionError(this + ": " + violation);
        }
    }
}
