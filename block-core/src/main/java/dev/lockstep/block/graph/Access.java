package dev.lockstep.block.graph;

import java.util.Set;
import org.jspecify.annotations.Nullable;

/// What the user of an edge does to the node that it leads to, and what it lets others do
/// meanwhile. [Graph] refuses two users that do not agree.
///
/// @param readOnly whether nothing can be written through the edge
/// @param sharing whether others may write to the node too
/// @param changes what a [Change] may do to the node and to all that it stands on; it counts for a
///     root
/// @param thread the name of the thread that a root's user wants to serve the node, and all that it
///     stands on; null if that does not matter. Nothing but this rule depends on it
/// @param permissions what the user insists on besides
public record Access(
        boolean readOnly,
        Sharing sharing,
        Changes changes,
        @Nullable String thread,
        Permissions permissions) {
    /// Whether others may write to a node.
    public enum Sharing {
        /// They may: exports and jobs leave it to their users to agree.
        ANYBODY,
        /// They may not: a format would be damaged, or read what is half written.
        NOBODY,
        /// As the users of the parent have it, and it writes only if one of them does: a filter.
        AS_USERS,
        /// As the users of the parent write, it does, and nobody else may then: a filter that has
        /// to see every write.
        EVERY_WRITE,
        /// The same, and nobody else may at any time: such a filter from when a [Change] puts it in
        /// until one takes it out.
        INSERTED,
        /// As the users of the parent write, it does, and nobody else may at any time: a quorum.
        USERS_ALONE,
        /// Like [#INSERTED] for the whole life of the filter, and no [Change] may move the filter's
        /// users to a path without it: a replication agent.
        PERMANENT
    }

    /// What else may happen to a node that somebody uses.
    public enum Changes {
        /// Anything.
        ANY,
        /// Filters may be put above it: all that its user writes still comes to it.
        FILTERS,
        /// Nothing.
        NONE
    }

    /// Served by any thread.
    public Access(boolean readOnly, Sharing sharing, Changes changes) {
        this(readOnly, sharing, changes, null, Permissions.NONE);
    }

    /// Lets the node be changed.
    public Access(boolean readOnly, Sharing sharing) {
        this(readOnly, sharing, Changes.ANY);
    }

    /// Reads, or reads and writes, and lets others do the same.
    public static Access shared(boolean readOnly) {
        return new Access(readOnly, Sharing.ANYBODY);
    }

    /// Write access for a commit job, which does not change what the overlays of the node show.
    public static Access committing() {
        return shared(false).with(new Permissions(Set.of(Permissions.Permission.WRITE_UNCHANGED), Set.of()));
    }

    /// The same, served by one thread.
    public Access servedBy(@Nullable String one) {
        return new Access(readOnly, sharing, changes, one, permissions);
    }

    /// The same for a user who insists on more.
    public Access with(Permissions more) {
        return new Access(readOnly, sharing, changes, thread, more);
    }

    /// The same with other changes allowed.
    Access allowing(Changes other) {
        return new Access(readOnly, sharing, other, thread, permissions);
    }

    /// The same, shared in another way.
    Access sharedAs(Sharing other) {
        return new Access(readOnly, other, changes, thread, permissions);
    }
}
