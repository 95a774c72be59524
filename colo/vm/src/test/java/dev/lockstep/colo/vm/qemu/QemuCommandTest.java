package dev.lockstep.colo.vm.qemu;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// A fork by another test would keep a new script open for writing, so that it could not be executed.
@Isolated
class QemuCommandTest {
    private final Path directory;

    QemuCommandTest(@TempDir Path directory) {
        this.directory = directory;
    }

    /// Returns the command line of a program that only prints a version.
    private QemuCommand command(String version, String arguments) throws IOException {
        Path program = directory.resolve("qemu-" + version);
        if (!Files.exists(program)) {
            Files.writeString(program, "#!/bin/sh\necho 'QEMU emulator version %s (Debian)'\n".formatted(version));
            assertTrue(program.toFile().setExecutable(true));
        }
        return QemuCommand.probe(List.of((program + " " + arguments).split(" ", -1)));
    }

    private String difference(QemuCommand primary, QemuCommand secondary) {
        return String.valueOf(assertThrows(Unsupported.class, () -> secondary.requireSame(primary.describe()))
                .getMessage());
    }

    @Test
    void only_the_hosts_backends_and_the_patch_level_may_differ() throws IOException {
        QemuCommand primary = command("11.1.4", "-m 2G -netdev tap,id=n,ifname=a");
        command("11.1.5", "-m 2G -netdev tap,id=n,ifname=b").requireSame(primary.describe());

        assertTrue(difference(primary, command("11.1.4", "-m 4G -netdev tap,id=n"))
                .contains("has '-m 2G' where the secondary has '-m 4G'"));
        assertTrue(difference(primary, command("11.1.4", "-m 2G"))
                .contains("has '-netdev' where the secondary has nothing"));
        assertTrue(difference(primary, command("12.0.0", "-m 2G"))
                .contains("the primary has QEMU 11.1 and the secondary QEMU 12.0"));
        assertTrue(difference(primary, command("11.0.9", "-m 2G")).contains("QEMU 11.0 is too old"));
    }

    @Test
    void a_disk_is_attached_unless_the_user_has_a_device_for_it() throws IOException {
        Address socket = new Address.Unix(directory.resolve("nbd"));
        List<NbdUri> disks = Stream.of("root", "root2", "data", "vars")
                .map(name -> new NbdUri(socket, name))
                .toList();
        List<String> words = command(
                        "11.1.4",
                        "-machine q35,pflash1=vars -device ide-hd,drive=root2 -device {\"driver\":\"nvme\",\"drive\":\"data\"}")
                .complete(disks, new RunDirectory(directory), false);

        assertEquals(4, Collections.frequency(words, "-blockdev"));
        assertEquals(
                List.of("virtio-blk-pci,drive=root"),
                words.stream().filter(word -> word.startsWith("virtio")).toList());
    }

    @Test
    void options_that_take_control_of_the_process_are_rejected() {
        for (String option : List.of("-incoming", "--daemonize", "-snapshot")) {
            IllegalArgumentException thrown =
                    assertThrows(IllegalArgumentException.class, () -> QemuCommand.check(List.of("qemu", option)));
            assertTrue(String.valueOf(thrown.getMessage()).contains(option));
        }
    }
}
