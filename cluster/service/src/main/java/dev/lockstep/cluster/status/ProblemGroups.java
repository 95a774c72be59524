package dev.lockstep.cluster.status;

import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.Problem.Severity;
import dev.lockstep.cluster.report.ProblemKind;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.EnumMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Groups the notes on volumes and guests under their causes. The number of messages in the result does not grow
/// with the number of volumes. Not thread-safe.
final class ProblemGroups {
    /// More different notes of one kind than this are shown as one example.
    private static final int VARIANTS_MAX = 4;

    /// Something that may explain notes.
    ///
    /// @param host null unless it concerns one host
    /// @param drive the ID of that host's drive; empty unless it concerns one of several
    record Cause(ProblemKind kind, @Nullable String host, String drive) {
        static final Cause FAULT = new Cause(ProblemKind.CLUSTER_UNAVAILABLE, null);
        static final Cause LINKS = new Cause(ProblemKind.LINKS, null);

        Cause(ProblemKind kind, @Nullable String host) {
            this(kind, host, "");
        }

        static Cause offline(String host) {
            return new Cause(ProblemKind.HOST_OFFLINE, host);
        }

        static Cause pool(String host) {
            return new Cause(ProblemKind.POOL_FAILED, host);
        }

        static Cause space(String host) {
            return new Cause(ProblemKind.POOL_FULL, host);
        }
    }

    /// @param message null if the effects are all that is known
    /// @param names the volumes or guests, by the kind and the text of their note
    /// @param notes those of the cause, and then those of its effects
    private record Group(
            @Nullable String message, Map<ProblemKind, Map<String, List<String>>> names, List<Note> notes) {
        Group(List<Note> ofCause) {
            this(
                    ofCause.isEmpty() ? null : Problem.abbreviate(ofCause),
                    new EnumMap<>(ProblemKind.class),
                    new ArrayList<>(ofCause));
        }

        void add(ProblemKind kind, String name, Note note) {
            notes.add(note);
            names.computeIfAbsent(kind, _ -> new LinkedHashMap<>())
                    .computeIfAbsent(note.text(), _ -> new ArrayList<>())
                    .add(name);
        }
    }

    private final Map<Cause, Group> groups = new LinkedHashMap<>();
    private final Map<Cause, Group> notices = new LinkedHashMap<>();
    private final List<Problem> complete = new ArrayList<>();
    private final List<String> messages = new ArrayList<>();

    /// Adds a cause, unless it has no messages. A cause is added before the notes that it explains.
    void addCause(Cause cause, List<Note> notes) {
        List<Note> warnings = notes.stream().filter(it -> !it.isNotice()).toList();
        if (!warnings.isEmpty()) {
            groups.put(cause, new Group(warnings));
            warnings.forEach(it -> messages.add(it.text()));
        }
        if (warnings.size() < notes.size()) {
            notices.put(cause, new Group(notes.stream().filter(Note::isNotice).toList()));
        }
    }

    /// Adds a problem that explains no notes. Its message needs attention, unless it is a notice.
    void add(Problem problem) {
        complete.add(problem);
        if (problem.severity() != Severity.NOTICE) {
            messages.add(problem.message());
        }
    }

    /// Adds a note to each of the suspects that has been added as a cause, or else to the other notes of its kind.
    /// A notice joins only other notices.
    ///
    /// @param name the volume or guest
    void addNote(String name, Symptom symptom, List<Cause> suspects) {
        ProblemKind kind = symptom.kind();
        Note note = symptom.note();
        if (note.isNotice()) {
            ProblemKind ofNotice = kind.isOfGuests() ? ProblemKind.GUEST_NOTICE : kind;
            notices.computeIfAbsent(new Cause(ofNotice, null), _ -> new Group(List.of()))
                    .add(ofNotice, name, note);
            return;
        }
        messages.add("%s %s: %s".formatted(kind.isOfGuests() ? "guest" : "volume", name, note.text()));
        List<Cause> causes =
                suspects.stream().distinct().filter(groups::containsKey).toList();
        for (Cause cause : causes.isEmpty() ? List.of(new Cause(kind, null)) : causes) {
            groups.computeIfAbsent(cause, _ -> new Group(List.of())).add(kind, name, note);
        }
    }

    /// Returns every message and note that needs attention, in the order in which they were added.
    List<String> messages() {
        return messages;
    }

    /// Returns the problems, worst first: by severity, then the fault of the whole cluster, then by how many volumes
    /// and guests they affect.
    List<Problem> problems() {
        Stream<Problem> grouped = Stream.concat(groups.entrySet().stream(), notices.entrySet().stream())
                .map(it -> problem(it.getKey(), it.getValue()));
        return Stream.concat(grouped, complete.stream())
                .sorted(Comparator.comparing(Problem::severity)
                        .thenComparing(it -> !it.is(ProblemKind.CLUSTER_UNAVAILABLE))
                        .thenComparingLong(it -> -affected(it)))
                .toList();
    }

    private static long affected(Problem problem) {
        return problem.effects().stream()
                .flatMap(it -> Stream.concat(it.volumes().stream(), it.guests().stream()))
                .distinct()
                .count();
    }

    private static Problem problem(Cause cause, Group group) {
        List<Severity> severities = new ArrayList<>(List.of(cause.kind().severity()));
        List<Problem.Effect> effects = new ArrayList<>();
        group.names().forEach((symptom, byText) -> {
            severities.add(symptom.severity());
            effects.add(effect(symptom, byText));
        });
        String message = group.message() == null ? effects.getFirst().summary() : group.message();
        return new Problem(
                group.notes().getFirst().isNotice() ? Severity.NOTICE : Collections.min(severities),
                cause.kind(),
                cause.host(),
                message,
                effects,
                Problem.Choice.of(group.notes()));
    }

    private static Problem.Effect effect(ProblemKind symptom, Map<String, List<String>> byText) {
        List<String> names = byText.values().stream()
                .flatMap(List::stream)
                .distinct()
                .sorted()
                .toList();
        List<String> details = new ArrayList<>();
        // The notes on missing copies differ only in the names of the snapshots.
        if ((byText.size() > VARIANTS_MAX || symptom == ProblemKind.SNAPSHOT_COPIES) && names.size() > 1) {
            var commonest = Collections.max(
                    byText.entrySet(),
                    Comparator.comparingInt(it -> it.getValue().size()));
            details.add("for example %s: %s".formatted(commonest.getValue().getFirst(), commonest.getKey()));
        } else {
            byText.forEach((text, those) ->
                    details.add(those.size() == names.size() ? text : Problem.list(those) + ": " + text));
        }
        return new Problem.Effect(
                symptom,
                symptom.describe(names),
                details,
                symptom.isOfGuests() ? List.of() : names,
                symptom.isOfGuests() ? names : List.of());
    }
}
