package dev.lockstep.block.quorum;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.quorum.state.HostStates;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class HostStatesTest {
    @Test
    void root_continues_with_the_files_that_a_service_has_written_since(@TempDir Path own, @TempDir Path shared)
            throws IOException {
        HostStates root = new HostStates(List.of(own, shared));
        HostStates service = new HostStates(List.of(shared));
        for (Path file : List.of(root.ofDevice("drive"), root.newFile("child"))) {
            assertEquals(own, file.getParent());
            Files.setLastModifiedTime(Files.createFile(file), FileTime.fromMillis(1000));
        }

        Path device = Files.createFile(service.ofDevice("drive"));
        Path server = Files.createFile(service.newFile("child"));

        assertEquals(device, root.ofDevice("drive"));
        assertEquals(server, root.find(List.of("child")).getFirst());
    }
}
