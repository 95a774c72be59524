package dev.lockstep.it.project;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.it.Lockstep;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/// An emulated guest takes whole processors, so that it and any test beside it would exceed their time limits.
class GuestIsolationTest {
    private static final Pattern GUEST_FIXTURE = Pattern.compile(
            "KernelGuest\\.(boot|start)|new VhostGuest|VmRig\\.|(Counter|Uefi)Guest\\.|extends ClusterGuestStages");

    @Test
    void a_class_that_boots_an_emulated_guest_runs_alone() throws IOException {
        List<Path> unmarked = new ArrayList<>();
        Path sources = Lockstep.ROOT.resolve("it/src/test/java/dev/lockstep/it");
        try (Stream<Path> files = Files.walk(sources)) {
            for (Path file :
                    files.filter(it -> it.toString().endsWith("IT.java")).toList()) {
                String source = Files.readString(file);
                if (GUEST_FIXTURE.matcher(source).find() && !source.contains("\n@Isolated")) {
                    unmarked.add(file.getFileName());
                }
            }
        }
        assertEquals(List.of(), unmarked, "These classes need @Isolated");
    }
}
