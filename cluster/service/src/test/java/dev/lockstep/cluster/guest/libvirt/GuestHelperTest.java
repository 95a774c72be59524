package dev.lockstep.cluster.guest.libvirt;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.colo.PairTls;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class GuestHelperTest {
    /// Earlier releases name the owner by its monitor.
    @ParameterizedTest
    @CsvSource({
        "alpha,10.1.0.11,true",
        "10.0.0.11:10901,10.0.0.11,true",
        "alpha,127.0.0.11,false",
        "127.0.0.11:10901,10.0.0.11,false"
    })
    void a_host_recognizes_its_gates_after_an_upgrade_or_a_change_of_address(
            String owner, String ip, boolean isOwn, @TempDir Path run) throws IOException {
        Files.writeString(Files.createDirectory(run.resolve("lockstep-tpm")).resolve("uuid"), owner);
        HostRecord self = new HostRecord("alpha", "", ip + ":10900", ip + ":10901", 0, HostRecord.Mode.ACTIVE);
        assertEquals(
                isOwn ? Set.of("uuid") : Set.of(),
                new GuestHelper(run.resolve("socket"), self, PairTls.NONE).gatedTpms());
    }
}
