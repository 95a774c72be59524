package dev.lockstep.block.quorum.member;

import java.util.List;
import java.util.Locale;
import java.util.function.Predicate;

/// The rules that admit a child at a start, after a reconnect, and when it is added. [#of] is the only place that
/// decides, and `docs/design/quorum.md` has the same rules as a table.
///
/// @hidden
public enum Admission {
    REPLICA(Outcome.RESUME),
    PREFERRED(Outcome.RESUME),
    REPLACEMENT(Outcome.FILL),
    SECOND_WRITER(Outcome.REJECT),
    OTHER_QUORUM(Outcome.REJECT),
    DIVERGED(Outcome.REJECT),
    OTHER_SIZE(Outcome.REJECT),
    UNCHANGED(Outcome.RESUME),
    BLANK(Outcome.FILL),
    OLDER(Outcome.FILL),
    IDENTIFIED(Outcome.RESUME),
    NAMED(Outcome.RESUME),
    FIRST_START(Outcome.RESUME),
    COPIED_SET(Outcome.RESUME),
    CHANGED(Outcome.COMPARE),
    STRANGER(Outcome.REJECT);

    /// What becomes of a child, in the order in which the decisions on several children are carried out.
    enum Outcome {
        /// It keeps its missed ranges.
        RESUME,
        /// It is neither read nor written.
        REJECT,
        /// It has missed everything.
        FILL,
        /// It has no vote until it has been compared, and what another program has written may be the data to keep.
        COMPARE
    }

    /// What the operator or the configuration has declared a child to be.
    enum Role {
        CHILD,
        /// A write-only COLO replica.
        REPLICA,
        /// The child whose data is to be kept.
        PREFERRED,
        /// Storage that may be overwritten.
        REPLACEMENT
    }

    /// What connects an image with its entry in the record.
    enum Link {
        /// The recorded modification time, with the recorded identity or as a copy.
        UNCHANGED,
        /// The recorded identity, where no time is recorded.
        IDENTIFIED,
        /// The recorded name, where the image or the entry has no identity.
        NAMED,
        /// There is no record.
        UNRECORDED,
        /// The recorded identity, and another time.
        TOUCHED,
        /// A state file that has come with it.
        COPIED,
        NONE;

        /// Whether nothing shows that the image was exchanged or modified.
        boolean isIntact() {
            return compareTo(TOUCHED) < 0;
        }
    }

    /// How the state file beside an image relates to the record.
    enum History {
        /// There is none, or the record continues it.
        CONSISTENT,
        /// It describes this image, from a time before what the record knows of the child.
        OLDER,
        /// It is from such a time, and may not describe this image.
        OLDER_STATE,
        /// It has writes that the record lacks.
        DIVERGED,
        /// Another process has opened the quorum since this one has.
        TAKEN_OVER,
        OTHER_QUORUM
    }

    /// What the [ContentCheck] has found.
    enum Likeness {
        /// Some data matches, and none differs.
        EQUAL,
        /// At least half of the data matches, or none can be compared.
        SIMILAR,
        DIFFERENT,
        /// It shows only zeroes, and another child has data.
        BLANK,
        /// It shows only zeroes, as all current children do.
        EMPTY
    }

    /// All that a decision depends on.
    ///
    /// @param fits whether the image's size is acceptable
    /// @param isSetChanged whether the quorum is starting, and its open children are all changed or all blank
    record Evidence(Role role, Link link, History history, boolean fits, Likeness likeness, boolean isSetChanged) {

        private boolean hasData() {
            return likeness != Likeness.BLANK && likeness != Likeness.EMPTY;
        }

        private boolean isAlike() {
            return likeness != Likeness.DIFFERENT;
        }
    }

    private record Rule(Admission name, Predicate<Evidence> applies) {}

    private static final List<Rule> RULES = List.of(
            new Rule(REPLICA, it -> it.role == Role.REPLICA),
            new Rule(PREFERRED, it -> it.role == Role.PREFERRED),
            new Rule(REPLACEMENT, it -> it.role == Role.REPLACEMENT),
            new Rule(SECOND_WRITER, it -> it.history == History.TAKEN_OVER),
            new Rule(OTHER_QUORUM, it -> it.history == History.OTHER_QUORUM && it.hasData()),
            new Rule(DIVERGED, it -> it.history == History.DIVERGED && it.hasData()),
            new Rule(OTHER_SIZE, it -> !it.fits),
            new Rule(UNCHANGED, it -> it.link == Link.UNCHANGED && it.history != History.OLDER),
            new Rule(BLANK, it -> it.likeness == Likeness.BLANK),
            new Rule(OLDER, it -> it.history == History.OLDER),
            new Rule(OLDER, it -> it.history == History.OLDER_STATE && it.isAlike()),
            new Rule(IDENTIFIED, it -> it.link == Link.IDENTIFIED),
            new Rule(NAMED, it -> it.link == Link.NAMED && it.isAlike()),
            new Rule(FIRST_START, it -> it.link == Link.UNRECORDED && it.isAlike()),
            new Rule(COPIED_SET, it -> it.isSetChanged && it.link != Link.NONE && it.isAlike()),
            new Rule(BLANK, it -> it.likeness == Likeness.EMPTY),
            new Rule(CHANGED, it -> it.link == Link.TOUCHED),
            new Rule(CHANGED, it -> it.link == Link.COPIED && it.isAlike()),
            new Rule(CHANGED, it -> it.likeness == Likeness.EQUAL));

    final Outcome outcome;

    Admission(Outcome outcome) {
        this.outcome = outcome;
    }

    /// Returns the first rule that applies.
    static Admission of(Evidence evidence) {
        return RULES.stream()
                .filter(it -> it.applies.test(evidence))
                .map(Rule::name)
                .findFirst()
                .orElse(STRANGER);
    }

    /// Returns the name that the status and the log show.
    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
