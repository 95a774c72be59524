package dev.lockstep.colo.secondary;

import dev.lockstep.block.clientlib.Answer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The replication target of a secondary: one export, for the current session. Its name contains the
/// session's number, so only the primary that has joined can open it.
///
/// @hidden
public final class TargetExports implements Exports {
    private final String name;
    private volatile @Nullable Export current;

    /// @param name the pair's name
    public TargetExports(String name) {
        this.name = name;
    }

    Export open(Nonce session, Gate edge) {
        Export opened = new Export(name + "/" + session, "the target of a joined primary", edge);
        current = opened;
        return opened;
    }

    /// Refuses new clients, and returns the export that was open, or null.
    @Nullable
    Export close() {
        Export gone = current;
        current = null;
        return gone;
    }

    @Override
    public Answer resolve(String asked) {
        Export open = current;
        if (open != null && open.name().equals(asked)) {
            return new Found(open);
        }
        if (asked.equals(name)) {
            return new Refused(
                    "only a primary that has joined over the monitor can write to '%s' here; guests use the --export address"
                            .formatted(name));
        }
        return new Refused(
                asked.startsWith(name + "/")
                        ? "this session of '%s' is over".formatted(name)
                        : "there is no export called '%s' here".formatted(asked));
    }

    /// Returns nothing: the name of a session is a secret of the two nodes.
    @Override
    public List<Export> list() {
        return List.of();
    }
}
