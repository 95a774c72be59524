package dev.lockstep.block.graph;

import org.jspecify.annotations.Nullable;

/// A description of an edge, for queries.
///
/// @param parent the node that owns the edge; null for a root
/// @param user the user of a root, for messages: `export 'e0'`
/// @param role the target's role for the parent, such as `file` or `backing`; empty for a root
/// @param writes whether the edge may write
/// @param sharesWrites whether other users may write
@SuppressWarnings("InvalidBlockTag")
public record EdgeReport(
        @Nullable Node parent, String user, String role, Node target, boolean writes, boolean sharesWrites) {
    private static final String JOB = "job ";

    /// Returns the user that a job must name for its edges, so that [#isJob] recognises them.
    ///
    /// @hidden
    public static String jobUser(String id) {
        return JOB + "'" + id + "'";
    }

    /// Whether the edge is a root that a job uses.
    ///
    /// @hidden
    public boolean isJob() {
        return parent == null && user.startsWith(JOB);
    }
}
