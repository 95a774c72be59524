package dev.lockstep.it.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.it.Lockstep;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The root helper thaws a guest whatever ends its freeze. A script stands in for `virsh`, and records its
/// commands.
class FreezeHelperIT {
    @TempDir
    Path directory;

    private Process freeze(int limitSeconds, String virshEnd) throws IOException {
        Path virsh = Files.writeString(
                directory.resolve("virsh"), "#!/bin/sh\necho $2 >>%s/calls\n%s\n".formatted(directory, virshEnd));
        Files.setPosixFilePermissions(virsh, PosixFilePermissions.fromString("rwx------"));
        ProcessBuilder builder = new ProcessBuilder(
                Lockstep.ROOT.resolve("packaging/hooks/guest-helper").toString());
        builder.environment().merge("PATH", directory + ":", (path, first) -> first + path);
        builder.environment().put("LOCKSTEP_FREEZE_SECONDS", Integer.toString(limitSeconds));
        Process helper = builder.start();
        helper.outputWriter().write("freeze 6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b\n");
        helper.outputWriter().flush();
        return helper;
    }

    private void assertThawed(Process helper) throws Exception {
        helper.waitFor();
        assertEquals(List.of("domfsfreeze", "domfsthaw"), Files.readAllLines(directory.resolve("calls")));
    }

    @Test
    void the_end_of_the_connection_thaws() throws Exception {
        Process helper = freeze(600, "");
        assertEquals("frozen", helper.inputReader().readLine());
        assertEquals(List.of("domfsfreeze"), Files.readAllLines(directory.resolve("calls")));
        helper.getInputStream().close();
        helper.getOutputStream().close();
        assertThawed(helper);
    }

    @Test
    void a_stop_of_the_helper_thaws() throws Exception {
        Process helper = freeze(600, "");
        assertEquals("frozen", helper.inputReader().readLine());
        helper.toHandle().destroy();
        assertThawed(helper);
    }

    @Test
    void a_stop_of_the_helper_is_followed_by_thaws_until_one_succeeds() throws Exception {
        Process helper = freeze(600, """
            [ $2 = list ] && echo 6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b && exit
            [ $2 = domfsfreeze ] || [ $(grep -c domfsthaw "${0%/*}/calls") = 4 ]""");
        assertEquals("frozen", helper.inputReader().readLine());
        helper.toHandle().destroy();
        helper.waitFor();
        assertEquals(4, Collections.frequency(Files.readAllLines(directory.resolve("calls")), "domfsthaw"));
    }

    @Test
    void a_stop_of_the_helper_does_not_end_its_attempts_to_thaw() throws Exception {
        // The second thaw stops the helper, which is the parent of `timeout`. The third one succeeds.
        Process helper = freeze(600, """
            [ $2 = list ] && echo 6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b && exit
            case $(grep -c domfsthaw "${0%/*}/calls") in
              1) exit 1 ;;
              2) kill $(cut -d' ' -f4 /proc/$PPID/stat); exit 1 ;;
            esac""");
        assertEquals("frozen", helper.inputReader().readLine());
        helper.getOutputStream().close();
        helper.waitFor();
        assertEquals(
                List.of("domfsfreeze", "domfsthaw", "domfsthaw", "list", "domfsthaw"),
                Files.readAllLines(directory.resolve("calls")));
    }

    @Test
    void the_time_limit_thaws_and_is_reported() throws Exception {
        Process helper = freeze(1, "");
        assertEquals(
                List.of("frozen", "the guest was frozen for too long, and has been thawed"),
                helper.inputReader().lines().toList());
        assertThawed(helper);
    }

    @Test
    void a_failed_freeze_is_followed_by_thaws_until_one_succeeds() throws Exception {
        Process helper = freeze(600, """
            [ $2 = list ] && echo 6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b && exit
            grep -q list "${0%/*}/calls" && exit
            echo 'error: the agent is not responding' >&2; exit 1""");
        assertEquals("the agent is not responding", helper.inputReader().readLine());
        helper.waitFor();
        assertEquals(
                List.of("domfsfreeze", "domfsthaw", "list", "domfsthaw"),
                Files.readAllLines(directory.resolve("calls")));
    }
}
