package dev.lockstep.it.vm;

import dev.lockstep.cli.demo.CountingGuest;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/// QEMU 11 and the Linux guest of `it/rigs/colo-vm`, which is unpacked on first use.
public final class VmRig {
    private static final Path ROOT =
            Path.of(Peer.run(new ProcessBuilder(Debian13.RIGS.resolve("colo-vm").toString()), Duration.ofMinutes(5))
                    .expectSuccess()
                    .output()
                    .strip());

    private VmRig() {}

    static String qemu() {
        return ROOT.resolve("bin/qemu-system-x86_64").toString();
    }

    /// Returns SeaBIOS, which has 256 KiB.
    static Path bios() {
        return ROOT.resolveSibling("root/usr/share/seabios/bios-256k.bin");
    }

    /// Writes a script that replaces itself with a shell command.
    static Path script(Path file, String command) throws IOException {
        Files.writeString(file, "#!/bin/sh\nexec " + command + "\n");
        return Files.setPosixFilePermissions(file, PosixFilePermissions.fromString("rwx------"));
    }

    /// Returns the command line of the demo's boot-sector guest.
    public static List<String> countingGuest(String... more) {
        return Stream.of(List.of(qemu()), CountingGuest.machine(), List.of(more))
                .flatMap(List::stream)
                .toList();
    }

    /// Returns the command line of the Linux guest that checks an ext4 disk against its memory.
    static List<String> linuxGuest(String... more) {
        List<String> command = new ArrayList<>(List.of(qemu()));
        command.addAll(List.of("-accel tcg -machine pc,usb=off -cpu qemu64 -m 128 -nodefaults".split(" ", -1)));
        command.addAll(List.of("-kernel", ROOT.resolve("guest/vmlinuz").toString()));
        command.addAll(List.of("-initrd", ROOT.resolve("guest/initrd").toString()));
        command.addAll(List.of("-append", "console=ttyS0 quiet no_timer_check cryptomgr.notests mitigations=off"));
        command.addAll(List.of(more));
        return command;
    }
}
