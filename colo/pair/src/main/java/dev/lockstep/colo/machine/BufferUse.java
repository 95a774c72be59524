package dev.lockstep.colo.machine;

/// How full a secondary's buffers are.
///
/// @param bytes what they hold since the checkpoint
/// @param limitBytes how much they may hold
public record BufferUse(long bytes, long limitBytes) {
    /// Whether a checkpoint is due. The remaining space should last until it is complete.
    public boolean halfFull() {
        return bytes > limitBytes / 2;
    }

    /// Whether the secondary warns, and slows its primary down. Not named `isFilling`: the status
    /// would show it.
    public boolean filling() {
        return bytes > limitBytes / 5 * 4;
    }

    /// Returns the use after a checkpoint.
    public BufferUse emptied() {
        return new BufferUse(0, limitBytes);
    }
}
