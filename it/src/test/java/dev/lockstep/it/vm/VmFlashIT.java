package dev.lockstep.it.vm;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Closer;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cli.demo.CountingGuest;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// A guest with writable flash, as UEFI has for its variables.
@NeedsPeers
@Isolated("boots an emulated guest")
class VmFlashIT {
    private static final int FLASH_BYTES = 64 << 10;

    /// The flash ends where the firmware's 256 KiB begin.
    private static final long FLASH = (1L << 32) - (256 << 10) - FLASH_BYTES;

    private static final int FIRST = 1;
    private static final int LAST = FLASH_BYTES - 1;
    private static final int ERASED = 0xff;

    @AutoClose
    private final Closer resources = new Closer();

    private final VmHost a;
    private final VmHost b;

    VmFlashIT(@TempDir Path directory) throws IOException {
        a = resources.add(new VmHost(directory, "a"));
        b = resources.add(new VmHost(directory, "b"));
        byte[] erased = new byte[FLASH_BYTES];
        Arrays.fill(erased, (byte) ERASED);
        for (VmHost host : List.of(a, b)) {
            CountingGuest.writeDisk(host.disk());
            Files.write(flash(host), erased);
        }
    }

    private static Path flash(VmHost host) {
        return host.disk().resolveSibling("vars.fd");
    }

    private static List<String> guest(VmHost host, String... flash) {
        List<String> command = new ArrayList<>(VmRig.countingGuest(flash));
        command.addAll(1, List.of("-drive", "if=pflash,format=raw,readonly=on,file=" + VmRig.bios()));
        command.addAll(host.qtest().arguments());
        return command;
    }

    @Test
    void flash_in_a_local_file_follows_the_checkpoints() throws Exception {
        for (VmHost host : List.of(a, b)) {
            // The same name on both hosts.
            Path qemu = VmRig.script(
                    host.disk().resolveSibling("qemu"),
                    "env -C %s %s \"$@\"".formatted(host.disk().getParent(), VmRig.qemu()));
            List<String> command = guest(host, "-drive", "if=pflash,format=raw,file=vars.fd");
            command.set(0, qemu.toString());
            host.embed(host == a ? b : a, command);
        }
        a.execute("vm-failover");
        a.awaitProtectedBy(b);
        for (VmHost host : List.of(a, b)) {
            String warnings = host.execute("vm-status").path("warnings").toString();
            assertTrue(warnings.contains("the flash vars.fd"), warnings);
        }
        a.qtest().program(FLASH + FIRST, 'a');
        b.qtest().program(FLASH + LAST, 's');
        a.awaitCheckpoints(2);
        a.execute("vm-switchover");

        assertEquals('a', b.qtest().read(FLASH + FIRST));
        assertEquals(ERASED, b.qtest().read(FLASH + LAST), "a write of the standby guest");
        assertEquals('a', Files.readAllBytes(flash(b))[FIRST]);
    }

    @Test
    void flash_on_a_disk_of_the_pair_survives_a_takeover_and_a_boot() throws Exception {
        for (VmHost host : List.of(a, b)) {
            host.configure(host == a ? b : a, VmHost.LONG_TIMEOUTS + "checkpoint-interval = 3600");
            String disks = "disk = vars=%s\nformat = raw\ndisk = vm1=".formatted(flash(host));
            Files.writeString(host.config(), Files.readString(host.config()).replace("disk = ", disks));
            host.start(guest(host, "-machine", "pflash1=vars"));
        }
        a.execute("vm-failover");
        a.awaitProtectedBy(b);
        // Unlike a CPU, qtest also writes during a checkpoint. The one after the first is the switchover's.
        a.awaitStatus(status -> status.at("/checkpoints/completed").asLong() > 0);
        a.qtest().program(FLASH + FIRST, 'a');
        assertEquals(1, a.status().at("/checkpoints/completed").asLong());
        a.execute("vm-switchover");
        assertEquals('a', b.qtest().read(FLASH + FIRST));

        b.awaitProtectedBy(a);
        b.execute("vm-unprotect");
        b.qtest().program(FLASH + LAST, 'b');
        b.kill();
        a.awaitStatus(status -> status.path("cause").asString().contains("not connected"));
        assertEquals("boot", a.execute("vm-failover").path("origin").asString());
        assertEquals('a', a.qtest().read(FLASH + FIRST));
        assertEquals('b', a.qtest().read(FLASH + LAST));
    }
}
