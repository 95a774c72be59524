package dev.lockstep.it.daemon;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/// Runs QEMU's own block tests against the daemon. They cover nodes, snapshots, throttling and exports, and require
/// QEMU's exact replies and events.
@NeedsRoot
class QemuBlockTestsIT {
    private static final Duration LIMIT = Duration.ofMinutes(12);

    /// One test for each of snapshots, throttling, bitmaps, reopening, and the NBD and FUSE exports. The soak runs the
    /// whole selection.
    private static final List<String> SAMPLE =
            List.of("qcow2/085", "qcow2/184", "qcow2/254", "qcow2/reopen-file", "raw/140", "raw/308");

    @Test
    void the_quick_tests_pass() {
        ProcessBuilder builder =
                new ProcessBuilder(Lockstep.ROOT.resolve("it/qemu/check").toString());
        if (!Rounds.isSoak()) {
            builder.command().addAll(SAMPLE);
        }
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        Peer.run(builder, LIMIT).expectSuccess();
    }
}
