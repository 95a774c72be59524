package dev.lockstep.cluster.guest.libvirt;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

class InstanceTest {
    @Test
    void a_signal_counts_as_a_shutdown_only_if_libvirt_has_sent_it() {
        String signal = "shut off (shutdown)\tqemu-system-x86_64: terminating on signal 15";
        assertEquals(Instance.TERMINATED, Instance.parse(signal));
        assertEquals(Instance.TERMINATED, Instance.parse(signal + " from pid 7 (bash) \t71 72"));
        assertEquals(Instance.SHUT_DOWN, Instance.parse(signal + " from pid 72 (<unknown process>) \t71 72"));
        assertEquals(Instance.SHUT_DOWN, Instance.parse(signal + " from pid 7 (/usr/sbin/libvirtd) \t71"));
        assertEquals(Instance.SHUT_DOWN, Instance.parse(signal + " from pid 7 (/usr/sbin/virtqemud)"));
        assertEquals(Instance.SHUT_DOWN, Instance.parse("shut off (shutdown)\tstarting up libvirt \t71"));
        assertEquals(Instance.SHUT_DOWN, Instance.parse("shut off (shutdown)"));
    }

    @Test
    void the_details_show_why_a_guest_is_paused() {
        assertEquals(Instance.SUSPENDED, Instance.parse("paused (user)\t"));
        assertEquals(Instance.IO_ERROR, Instance.parse("paused (user)\tgate"));
        assertEquals(Instance.IO_ERROR, Instance.parse("paused (I/O error)\tvda: unspecified error"));
        assertEquals(Instance.NO_SPACE, Instance.parse("paused (I/O error)\tvda: unspecified error vdb: no space"));
    }
}
