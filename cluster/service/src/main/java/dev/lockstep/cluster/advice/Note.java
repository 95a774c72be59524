package dev.lockstep.cluster.advice;

import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonValue;
import java.util.List;

/// A message of the status, with its advice. Its JSON form is its text alone; `Problem` publishes the advice.
///
/// @param statement the text, or its part before the remedy
/// @param remedy the end of the text, if [#withRemedy] may have to replace it; otherwise empty
/// @param advice the alternatives in the order of the text, at least one. The next one applies if one is impossible,
///     or if the note outlasts it
/// @param isNotice whether it needs no action now, so that `cluster status --wait` does not wait for its end
public record Note(String statement, String remedy, List<Advice> advice, boolean isNotice) {
    public Note {
        advice = advice.isEmpty() ? List.of(Advice.OTHER) : List.copyOf(advice);
    }

    public static Note of(String text, Advice... advice) {
        return of(text, List.of(advice));
    }

    public static Note of(String text, List<Advice> advice) {
        return new Note(
                text,
                "",
                advice,
                advice.stream().anyMatch(it -> it.action() == Action.NONE || it.action() == Action.PREPARE_MIGRATION));
    }

    /// Returns a note of which only the text is known, as from another host or from an exception.
    @JsonCreator(mode = JsonCreator.Mode.DELEGATING)
    public static Note ofText(String text) {
        return of(text);
    }

    /// Returns the same statement with another remedy.
    public Note withRemedy(String text, List<Advice> alternatives) {
        return new Note(statement, text, alternatives, isNotice);
    }

    /// Returns the same note as one that needs no action now.
    public Note asNotice() {
        return new Note(statement, remedy, advice, true);
    }

    /// Returns the note with a text before it.
    public Note after(String prefix) {
        return new Note(prefix + statement, remedy, advice, isNotice);
    }

    public boolean advises(Action action) {
        return advice.stream().anyMatch(it -> it.action() == action);
    }

    @JsonValue
    public String text() {
        return remedy.isEmpty() ? statement : statement + "; " + remedy;
    }

    @Override
    public String toString() {
        return text();
    }
}
