package dev.lockstep.it.hub;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Transcript;
import java.io.IOException;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Runs the pages of the hub as a [Transcript]. Each page begins in the state that the previous one leaves.
@NeedsRoot
@Isolated("boots an emulated guest")
class HubGuideIT {
    private static final String[] HOSTS = {"alpha", "hub1"};

    @Test
    void every_command_prints_the_documented_output(@TempDir Path directory) throws IOException {
        try (Hosts hosts = Hosts.withPackage(directory, HOSTS)) {
            Transcript transcript = Transcript.withGuest(hosts, HOSTS);
            transcript.run("docs/hub.md");
            transcript.run("docs/hub-reference.md");
            transcript.run("docs/hub-operations.md");
        }
    }
}
