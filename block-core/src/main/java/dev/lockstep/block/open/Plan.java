package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import java.util.List;

/// A validated description of a node that is not open yet.
sealed interface Plan {
    /// Returns the node's file name; empty if it has none or its file is already open.
    String filename();

    /// Returns the options that open the node.
    Options options();

    /// A node with a known driver.
    ///
    /// @param options all options, including those from its parent's image
    /// @param name its node name, or empty for a generated one
    /// @param edges the children in its options
    /// @param implied the children that its image may name
    /// @param copies the children that the device opens itself; it may add some meanwhile
    /// @param opening opens the device once the edges are connected
    record Known(
            Options options,
            String name,
            String driver,
            String filename,
            NodeOptions.Common common,
            List<Edge> edges,
            List<ImpliedEdge> implied,
            List<QuorumEdge> copies,
            Opener.Opening opening)
            implements Plan {}

    /// An image whose format must be probed. Its options are read afterwards.
    ///
    /// @param options all options; they contain no driver
    /// @param readOnly whether it is read-only, so that it needs no protection against a wrong
    ///     guess
    /// @param read reads the options once the format is known
    record Guessed(Options options, String filename, boolean readOnly, Edge file, ReadAs read) implements Plan {}

    /// A node with `auto-read-only`: it is opened read-only if it cannot be opened for writing.
    record OrReadOnly(Plan writable, Deferred readOnly) implements Plan {
        @Override
        public String filename() {
            return writable.filename();
        }

        @Override
        public Options options() {
            return writable.options();
        }
    }

    /// A plan that is read only if it is needed.
    @FunctionalInterface
    interface Deferred {
        Plan read() throws BlockException;
    }

    /// Reads an image's options for a given driver.
    @FunctionalInterface
    interface ReadAs {
        /// Returns the plan.
        ///
        /// @param file the name of the node that becomes the driver's `file`
        Plan read(String driver, String file) throws BlockException;
    }
}
