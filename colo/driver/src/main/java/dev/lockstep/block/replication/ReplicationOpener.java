package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Edge;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import java.time.Duration;

/// The driver `replication`. The package's description has its options.
public final class ReplicationOpener {
    private static final String MODE = "mode";
    private static final String TOP_ID = "top-id";
    private static final int TIMEOUT_SECONDS_DEFAULT = 20;

    private ReplicationOpener() {}

    /// Reads the options.
    public static Opener.Opening read(NodeOptions options) throws BlockException {
        String _ = options.text(MODE);
        Mode mode = options.choice(MODE, Mode.class, Mode.PRIMARY);
        if (mode == Mode.PRIMARY) {
            if (options.has(TOP_ID)) {
                throw options.invalid("'%s' applies only to a secondary; omit it".formatted(options.whole(TOP_ID)));
            }
            Duration timeout =
                    Duration.ofSeconds(options.number("timeout", 1, Integer.MAX_VALUE, TIMEOUT_SECONDS_DEFAULT));
            Edge copy = options.child("file");
            return () -> new ReplicationDevice(copy.gate(), mode, "", timeout);
        }
        String topId = options.text(TOP_ID);
        boolean decrypt = options.bool("decrypt", false);
        Edge active = options.childAboveWritten("file");
        return () -> {
            Node top = active.node();
            if (!decrypt && top != null) {
                EncryptionRule.checkOverlays(top, SecondaryDisk.LAYERS, EncryptionRule.DECRYPT_ARGUMENT);
            }
            return new ReplicationDevice(active.gate(), mode, topId, Duration.ZERO);
        };
    }
}
