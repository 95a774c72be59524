package dev.lockstep.cluster.catalog;

import dev.lockstep.cluster.advice.Note;
import dev.lockstep.runtime.Loop;
import java.io.IOException;

/// The catalog cannot be read or changed, for a cause that has advice.
public final class CatalogFault extends IOException {
    private static final long serialVersionUID = 1;

    private final transient Note note;

    public CatalogFault(Note note) {
        super(note.text());
        this.note = note;
    }

    /// Returns the message of any failure, with its advice if it has some.
    public static Note noteOf(Exception failure) {
        return failure instanceof CatalogFault fault ? fault.note : Note.ofText(Loop.describe(failure));
    }
}
