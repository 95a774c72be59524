package dev.lockstep.it;

import dev.lockstep.block.NeedsRoot;
import java.time.Duration;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;

/// QEMU's own block tests find the daemon in its place: nodes, snapshots, throttling and exports,
/// with QEMU's answers and events word for word.
@NeedsRoot
@Order(1)
class QemuBlockTestsIT {
    private static final Duration LIMIT = Duration.ofMinutes(12);

    @Test
    void the_quick_ones_pass() {
        ProcessBuilder builder =
                new ProcessBuilder(Lockstep.ROOT.resolve("it/qemu/check").toString());
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        Peer.run(builder, LIMIT).expectSuccess();
    }
}
