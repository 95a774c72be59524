package dev.lockstep.it.program;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;

/// Runs `lockstep demo cluster`.
@NeedsPeers
@Order(1)
class ClusterDemoIT {
    @Test
    void the_demo_rebuilds_the_replicas_of_a_killed_host() {
        ProcessBuilder demo =
                new ProcessBuilder(Lockstep.ROOT.resolve("lockstep").toString(), "demo", "cluster");
        demo.environment().put("LOCKSTEP_NO_BUILD", "1");
        String output = Peer.run(demo, Duration.ofMinutes(9)).expectSuccess().output();
        for (String expected : List.of(
                "$ kill -9",
                "repaired 1 damaged block on",
                "Repaired blocks: 1 on",
                "as they were before the mistake",
                "3 of 4 hosts online, 2 of 2 volumes healthy",
                "done: no request failed")) {
            assertTrue(output.contains(expected), output);
        }
        assertReadable(output);
    }

    /// Asserts that a demo names its temporary directory only once, and prints no byte counts.
    static void assertReadable(String output) {
        assertEquals(
                1, output.lines().filter(line -> line.contains("lockstep-demo")).count(), output);
        assertFalse(output.contains(" 0 bytes") || output.contains("33554432"), output);
    }

    @Test
    void the_demo_explains_how_to_install_etcd() {
        String message =
                Lockstep.run("demo", "cluster", "--etcd", "/nonexistent/etcd").expectErrorLine();
        assertTrue(message.contains("apt-get install etcd-server"), message);
    }
}
