package dev.lockstep.cluster.setup;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class QemuUserTest {
    private static final String CAPABILITIES = """
        <secmodel><model>selinux</model><baselabel type='kvm'>system_u:system_r:svirt_t:s0</baselabel></secmodel>
        <secmodel><model>dac</model><baselabel type='kvm'>+%d:+36</baselabel></secmodel>""";

    /// @param outputs the output of each command that succeeds, by its last word
    private static Optional<String> find(Map<String, String> outputs) throws InterruptedException {
        return QemuUser.find(command ->
                Optional.ofNullable(outputs.get(command[command.length - 1])).orElseThrow(IOException::new));
    }

    @Test
    void libvirt_names_the_user() throws InterruptedException {
        assertEquals(
                Optional.of("vms"),
                find(Map.of("capabilities", CAPABILITIES.formatted(107), "107", "vms\n", "qemu", "qemu\n")));
        assertEquals(
                Optional.empty(),
                find(Map.of("capabilities", CAPABILITIES.formatted(0), "0", "root\n", "qemu", "qemu\n")));
    }

    @Test
    void the_distributions_user_applies_while_libvirt_is_down() throws InterruptedException {
        assertEquals(Optional.of("qemu"), find(Map.of("qemu", "qemu\n")));
        assertEquals(Optional.empty(), find(Map.of()));
    }
}
