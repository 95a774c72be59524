package dev.lockstep.block.graph;

import org.jspecify.annotations.Nullable;

/// A description of an edge, for queries.
///
/// @param parent the node that owns the edge; null for a root
/// @param user the user of a root, for messages: `export 'e0'`
/// @param role the target's role for the parent, such as `file` or `backing`; empty for a root
/// @param writes whether the edge may write
/// @param sharesWrites whether other users may write
/// @param gate the edge itself; null if it is unknown
/// @param isJob whether the edge is a root that a job uses
@SuppressWarnings("InvalidBlockTag")
public record EdgeReport(
        @Nullable Node parent,
        String user,
        String role,
        Node target,
        boolean writes,
        boolean sharesWrites,
        @Nullable Gate gate,
        boolean isJob) {
    /// Names a job as the user of an edge, for messages.
    public static String jobUser(String id) {
        return "job '" + id + "'";
    }
}
