package dev.lockstep.it;

import dev.lockstep.block.NeedsRoot;
import java.time.Duration;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;

/// Runs QEMU's own block tests against the daemon. They cover nodes, snapshots, throttling and exports, and require
/// QEMU's exact replies and events.
@NeedsRoot
@Order(1)
class QemuBlockTestsIT {
    private static final Duration LIMIT = Duration.ofMinutes(12);

    @Test
    void the_quick_tests_pass() {
        ProcessBuilder builder =
                new ProcessBuilder(Lockstep.ROOT.resolve("it/qemu/check").toString());
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        Peer.run(builder, LIMIT).expectSuccess();
    }
}
