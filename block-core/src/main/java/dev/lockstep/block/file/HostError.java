package dev.lockstep.block.file;

import dev.lockstep.block.BlockException.Kind;

/// A Linux error number, such as 28 for `ENOSPC`.
public record HostError(int number) {
    /// Returns the error kind.
    public Kind kind() {
        return Errno.kind(-number);
    }

    /// Returns the message.
    public String text() {
        return Errno.text(-number);
    }
}
