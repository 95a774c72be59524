package dev.lockstep.block.format;

import java.util.function.Consumer;

/// Counts and reports the findings of one pass of a check.
public final class Findings {
    private final Consumer<String> listener;
    private long corruptions;
    private long leaks;
    private long readErrors;

    /// Starts with no findings.
    ///
    /// @param listener receives one message for each finding
    public Findings(Consumer<String> listener) {
        this.listener = listener;
    }

    /// Reports an inconsistency.
    public void corruption(String what) {
        corruptions++;
        listener.accept("ERROR: " + what);
    }

    /// Reports allocated space that nothing references.
    public void leak(String what) {
        leaks++;
        listener.accept("Leak: " + what);
    }

    /// Reports `count` leaks with one message.
    public void leaks(String what, long count) {
        leaks += count;
        listener.accept("Leak: " + what);
    }

    /// Reports a part of the image that cannot be read.
    public void unreadable(String reason) {
        readErrors++;
        listener.accept("ERROR: " + reason);
    }

    /// Returns the number of inconsistencies.
    public long corruptions() {
        return corruptions;
    }

    /// Returns the number of leaks.
    public long leaks() {
        return leaks;
    }

    /// Returns the number of unreadable parts.
    public long readErrors() {
        return readErrors;
    }
}
