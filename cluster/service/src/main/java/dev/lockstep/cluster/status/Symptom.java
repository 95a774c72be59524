package dev.lockstep.cluster.status;

import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.report.ProblemKind;

/// A note on a volume or a guest, with its kind.
///
/// @param host the only host that it concerns; empty if there is none
record Symptom(ProblemKind kind, Note note, String host) {
    Symptom(ProblemKind kind, Note note) {
        this(kind, note, "");
    }
}
