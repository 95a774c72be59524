package dev.lockstep.control.command;

import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobGroup;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.Collection;

/// One action of a transaction. All actions are first prepared and then applied while their nodes
/// are drained, so they take effect at the same instant. If one fails, all are rolled back.
@SuppressWarnings("InvalidBlockTag")
public interface TransactionAction {
    /// Adds the action's job to a group that succeeds or fails together.
    ///
    /// @throws IOException if the action starts no job
    default void join(JobGroup group) throws IOException {
        throw new QmpException("An action without a job does not support completion-mode = grouped");
    }

    /// Does the slow work that has no visible effect, such as creating files and opening nodes.
    ///
    /// @return the nodes to drain
    Collection<Node> prepare() throws IOException;

    /// Returns whether a node from [#prepare] is only drained, so that its users need not allow changes.
    default boolean onlyDrains(Node node) {
        return false;
    }

    /// Applies the action as a step of a change, which rolls it back if another action fails.
    void apply(Change change) throws IOException;

    /// Called after the commit, while the nodes are still drained.
    ///
    /// @throws IOException to report a problem; the transaction stays committed
    default void settle() throws IOException {}

    /// Called after the commit, once requests have resumed.
    default void succeeded() {}

    /// Undoes [#prepare], after the change has been rolled back.
    default void abandon() throws IOException {}
}
