package dev.lockstep.block.graph;

import java.util.Set;
import org.jspecify.annotations.Nullable;

/// How the user of an edge accesses its node, and what it allows other users to do. [Graph] rejects conflicting
/// users.
///
/// @param readOnly whether the edge rejects writes
/// @param sharing whether other users may write to the node
/// @param changes what a [Change] may do to the node and its descendants; applies to root edges
/// @param thread the I/O thread that a root's user requests for the node and its descendants, or null for any. It
///     only serves to detect conflicting requests
/// @param permissions additional permissions that the user takes or denies
/// @param isJob whether the user is a job
public record Access(
        boolean readOnly,
        Sharing sharing,
        Changes changes,
        @Nullable String thread,
        Permissions permissions,
        boolean isJob) {
    /// Whether other users may write to a node.
    public enum Sharing {
        /// Other writers are allowed: exports and jobs.
        ANYBODY,
        /// Other writers are rejected: the file of an image format.
        NOBODY,
        /// Writing and sharing follow the parent's users: an ordinary filter.
        AS_USERS,
        /// The edge writes if the parent's users do, and other writers are then rejected: a filter that must see
        /// every write.
        EVERY_WRITE,
        /// Like [#EVERY_WRITE], but other writers are always rejected. An edge has this mode from the [Change] that
        /// inserts its filter to the one that removes it.
        INSERTED,
        /// The edge writes if the parent's users do, and other writers are always rejected: a quorum.
        USERS_ALONE,
        /// Like [#INSERTED] for the whole life of the filter, and no [Change] may move the filter's
        /// users to a path without it: a replication agent.
        PERMANENT
    }

    /// The graph changes that a user allows on its node.
    public enum Changes {
        /// Any change.
        ANY,
        /// Only the insertion of filters, so that the user's writes still reach the node.
        FILTERS,
        /// No change.
        NONE
    }

    /// Creates an access of a user that is not a job, without an I/O thread or additional permissions.
    public Access(boolean readOnly, Sharing sharing, Changes changes) {
        this(readOnly, sharing, changes, null, Permissions.NONE, false);
    }

    /// Creates an access that allows any graph change.
    public Access(boolean readOnly, Sharing sharing) {
        this(readOnly, sharing, Changes.ANY);
    }

    /// An access that allows other readers and writers.
    public static Access shared(boolean readOnly) {
        return new Access(readOnly, Sharing.ANYBODY);
    }

    /// Write access for a commit job, which does not change what the overlays of the node show.
    public static Access committing() {
        return shared(false).with(new Permissions(Set.of(Permissions.Permission.WRITE_UNCHANGED), Set.of()));
    }

    /// Returns a copy that requests an I/O thread.
    public Access servedBy(@Nullable String one) {
        return new Access(readOnly, sharing, changes, one, permissions, isJob);
    }

    /// Returns a copy with additional permissions.
    public Access with(Permissions more) {
        return new Access(readOnly, sharing, changes, thread, more, isJob);
    }

    /// Returns a copy for a job.
    public Access forJob() {
        return new Access(readOnly, sharing, changes, thread, permissions, true);
    }

    /// Whether another access differs from this one at most in [#isJob].
    boolean isEquivalent(Access other) {
        return forJob().equals(other.forJob());
    }

    /// Returns a copy that allows other graph changes.
    Access allowing(Changes other) {
        return new Access(readOnly, sharing, other, thread, permissions, isJob);
    }

    /// Returns a copy with another sharing mode.
    Access sharedAs(Sharing other) {
        return new Access(readOnly, other, changes, thread, permissions, isJob);
    }
}
