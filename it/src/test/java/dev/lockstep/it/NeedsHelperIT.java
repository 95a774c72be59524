package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import java.io.IOException;
import java.io.Writer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The root helper follows a need to all that it leads to. A script stands in for `virsh`.
class NeedsHelperIT {
    private static final String VIRSH = """
        #!/bin/sh
        case $* in
          *net-list*) printf '%s\\n' good bridged direct ;;
          *good) echo "  <bridge name='lo' stp='on'/>" ;;
          *bridged) echo "  <forward mode='bridge'/>"; echo "  <bridge name='absent0'/>" ;;
          *direct) echo "  <forward dev='lo' mode='bridge'>"; echo "    <interface dev='absent1'/>" ;;
          *outer) echo "  <filterref filter='inner'/>" ;;
          *) exit 1 ;;
        esac
        """;

    @TempDir
    Path directory;

    private List<String> missing(String... needs) throws IOException {
        Files.setPosixFilePermissions(
                Files.writeString(directory.resolve("virsh"), VIRSH), PosixFilePermissions.fromString("rwx------"));
        ProcessBuilder builder = new ProcessBuilder(
                Lockstep.ROOT.resolve("packaging/hooks/guest-helper").toString());
        builder.environment().merge("PATH", directory + ":", (path, first) -> first + path);
        Process helper = builder.start();
        try (Writer request = helper.outputWriter()) {
            request.write("missing\n" + String.join("\n", needs) + "\n");
        }
        assertEquals("ok", helper.inputReader().readLine());
        return helper.inputReader().lines().filter(it -> !it.isEmpty()).toList();
    }

    @Test
    void a_network_needs_its_devices_and_an_unknown_need_is_not_met() throws IOException {
        assertEquals(
                List.of(
                        "network bridged",
                        "network bridged\tinterface absent0",
                        "network direct",
                        "network direct\tinterface absent1",
                        "nwfilter outer",
                        "nwfilter outer\tnwfilter inner",
                        "future a"),
                missing("network good", "network bridged", "network direct", "nwfilter outer", "CPUs 1", "future a"));
    }

    @Test
    @NeedsPeers
    void an_image_needs_its_backing_file() throws IOException {
        Path top = directory.resolve("top image");
        Path base = directory.resolve("base");
        Peer.run("qemu-img", "create", "-u", "-f", "qcow2", "-b", "base", "-F", "raw", top.toString(), "1M")
                .expectSuccess();
        assertEquals(List.of("file " + top, "file " + top + "\tfile " + base), missing("file " + top));
        Files.createFile(base);
        assertEquals(List.of(), missing("file " + top, "file /dev/null"));
    }
}
