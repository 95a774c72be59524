package dev.lockstep.block.quorum.member;

import java.util.Locale;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The rules that admit a child at a start, after a reconnect, and when it is added. [#of] is the only place that
/// decides, and `docs/design/quorum.md` has the same rules as a table.
public enum Admission {
    /// A write-only COLO replica.
    REPLICA(Outcome.RESUME, _ -> false),
    /// The child whose data is to be kept.
    PREFERRED(Outcome.RESUME, _ -> false),
    /// Storage that may be overwritten.
    REPLACEMENT(Outcome.FILL, _ -> false),
    SECOND_WRITER(Outcome.REJECT, it -> it.history == History.TAKEN_OVER),
    DIVERGED(Outcome.REJECT, it -> it.history == History.DIVERGED && it.hasData()),
    FOREIGN(Outcome.REJECT, it -> it.history == History.RETIRED || it.isOfOtherQuorum() || !it.fits),
    UNCHANGED(Outcome.RESUME, it -> it.link == Link.UNCHANGED && it.history != History.OLDER),
    BLANK(Outcome.FILL, it -> it.likeness == Likeness.BLANK),
    OLDER(Outcome.FILL, it -> it.history == History.OLDER || (it.history == History.OLDER_STATE && it.isAlike())),
    IDENTIFIED(Outcome.RESUME, it -> it.link == Link.IDENTIFIED),
    SIMILAR(Outcome.RESUME, it -> (it.link == Link.NAMED || it.link == Link.UNRECORDED) && it.isAlike()),
    COPIED_SET(Outcome.RESUME, it -> it.isSetChanged && it.link != Link.NONE && it.isAlike()),
    /// Reported as [#BLANK].
    EMPTY(Outcome.FILL, it -> it.likeness == Likeness.EMPTY),
    CHANGED(
            Outcome.COMPARE,
            it -> it.link == Link.TOUCHED || (it.link == Link.COPIED && it.isAlike()) || it.likeness == Likeness.EQUAL),
    STRANGER(Outcome.REJECT, _ -> true);

    /// What becomes of a child, in the order in which the decisions on several children are carried out.
    enum Outcome {
        /// It keeps its missed ranges.
        RESUME,
        /// It is neither read nor written.
        REJECT,
        /// It has missed everything.
        FILL,
        /// It has no vote until it has been compared.
        COMPARE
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
        /// The image has been replaced by the recorded one.
        RETIRED,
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

    /// What is known about a child.
    ///
    /// @param fits whether the image's size is acceptable
    /// @param isSetChanged whether the quorum is starting, and its open children are all changed or all blank
    record Evidence(Link link, History history, boolean fits, Likeness likeness, boolean isSetChanged) {
        boolean hasData() {
            return likeness != Likeness.BLANK && likeness != Likeness.EMPTY;
        }

        private boolean isOfOtherQuorum() {
            return history == History.OTHER_QUORUM && hasData();
        }

        private boolean isAlike() {
            return likeness != Likeness.DIFFERENT;
        }
    }

    final Outcome outcome;

    @SuppressWarnings("ImmutableEnumChecker") // The lambdas have no state.
    private final Predicate<Evidence> applies;

    Admission(Outcome outcome, Predicate<Evidence> applies) {
        this.outcome = outcome;
        this.applies = applies;
    }

    /// Returns the first rule that applies.
    ///
    /// @param declared what the operator or the configuration has declared the child to be: one of the first three
    static Admission of(@Nullable Admission declared, Evidence evidence) {
        Admission first = Stream.of(values())
                .filter(it -> it == declared || it.applies.test(evidence))
                .findFirst()
                .orElseThrow();
        return first == EMPTY ? BLANK : first;
    }

    /// Returns the name that the status and the log show.
    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
