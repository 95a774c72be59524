package dev.lockstep.image;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.QmpServer;
import java.io.Closeable;
import java.nio.file.Path;
import java.util.function.Function;

/// What `--object repagent` defines: it reports what is written to a machine's disks to a hub. What
/// does that is in a module above this one.
public interface DiskAgent extends Closeable {
    /// The QMP event for a change of an agent's state.
    String STATE_CHANGED = "AGENT_STATE_CHANGED";

    /// Protects one more disk. Closing what this returns ends that.
    ///
    /// @param volume what the hub calls it
    /// @param disk nobody writes to it but through what this returns
    /// @param log where the agent remembers what the hub may lack
    BlockDevice protect(String volume, Gate disk, Path log) throws BlockException;

    /// How far the hub is.
    Options status();

    /// Sends [#STATE_CHANGED] to the clients of a monitor from now on.
    default void sendEventsTo(QmpServer monitor) {}

    @Override
    void close();

    /// Makes agents.
    @FunctionalInterface
    interface Maker {
        /// For programs that protect no disks.
        Maker NONE = (options, _) -> {
            throw options.invalid("only 'lockstep daemon' and 'lockstep agent' can replicate disks to a hub");
        };

        /// Makes one as its options say.
        ///
        /// @param credentials those of a name
        /// @throws IllegalArgumentException with one sentence if an option makes no sense
        DiskAgent start(OptionReader options, Function<String, TlsCredentials> credentials) throws BlockException;
    }
}
