package dev.lockstep.control;

import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobGroup;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.Collection;

/// What a transaction does to some nodes. All its actions are prepared, then all are carried out
/// while no request is in flight, so that they share one moment; if one fails, none has happened.
interface TransactionAction {
    /// Has the job that this begins succeed or fail with others.
    ///
    /// @throws IOException if it begins none
    default void join(JobGroup group) throws IOException {
        throw new QmpException("An action without a job does not support completion-mode = grouped");
    }

    /// Does what takes long and what nobody notices: makes files, opens nodes.
    ///
    /// @return the nodes that are to come to rest
    Collection<Node> prepare() throws IOException;

    /// Returns whether a node from [#prepare] is only drained, so that its users need not allow changes.
    default boolean onlyDrains(Node node) {
        return false;
    }

    /// Does the rest as a step of a change, which takes it back if another action fails.
    void apply(Change change) throws IOException;

    /// Everything has happened for good, and no request is in flight yet.
    ///
    /// @throws IOException if something about it is to be told; it has happened all the same
    default void settle() throws IOException {}

    /// Everything has happened, and requests go on.
    default void succeeded() {}

    /// Takes back what [#prepare] did. The change is undone.
    default void abandon() throws IOException {}
}
