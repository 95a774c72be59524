package dev.lockstep.cluster.mount;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class MountRequestTest {
    private static final List<MountTable.Entry> MOUNTS = List.of(
            mount("/", "ext4"),
            mount("/srv/db", "autofs"),
            mount("/auto", "autofs"),
            mount("/auto/active", "nfs"),
            mount("/home", "autofs"),
            mount("/home", "xfs"));

    private static MountTable.Entry mount(String path, String type) {
        return new MountTable.Entry("", "", "", "/", path, "rw", false, type, "", List.of());
    }

    @ParameterizedTest
    @ValueSource(strings = {"/srv/db", "/auto/db"})
    void a_directory_of_an_automounter_is_rejected(String directory) {
        IOException error =
                assertThrows(IOException.class, () -> MountRequest.requireNoAutomount(Path.of(directory), MOUNTS));
        assertTrue(String.valueOf(error.getMessage()).contains("remove x-systemd.automount"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"/srv/db2", "/auto/active/db", "/home/db"})
    void a_directory_beside_an_automounter_or_in_its_file_system_is_accepted(String directory) throws IOException {
        MountRequest.requireNoAutomount(Path.of(directory), MOUNTS);
    }
}
