package dev.lockstep.it.program;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs `lockstep demo quorum`.
@Slow
class QuorumDemoIT {
    @Test
    void the_demo_repairs_one_of_two_copies_and_leaves_no_state(@TempDir Path directory) {
        Path state = directory.resolve("state");
        String output = Lockstep.run(Map.of("LOCKSTEP_STATE_DIR", state.toString()), "demo", "quorum")
                .expectSuccess()
                .output();
        assertTrue(output.contains("quorum:1/2:a.raw:b.raw"), output);
        assertTrue(output.contains("child  state"), output);
        assertTrue(output.lines().anyMatch(line -> line.matches(".* a\\.raw +in-sync .* 4096")), output);
        ClusterDemoIT.assertReadable(output);
        assertFalse(Files.exists(state));
    }
}
