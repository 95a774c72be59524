package dev.lockstep.cluster.guest.libvirt;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.guest.domain.Xml;
import java.io.IOException;
import java.util.Set;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class InstanceXmlTest {
    private static InstanceXml domain(String live, String next) throws IOException {
        String xml = "<domain><name>vm1</name>%s</domain>";
        return new InstanceXml(Xml.parse(xml.formatted(live)), Xml.parse(xml.formatted(next)), false);
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        <devices><hostdev type="pci"/></devices>                       | a device of its host
        <devices><hostdev type="usb"/></devices>                       | ''
        <devices><shmem/></devices>                                    | <shmem>
        <devices><shmem role="master"/></devices>                      | ''
        <devices><filesystem/></devices>                               | 9p
        <cpu><feature policy="require" name="invtsc"/></cpu>           | invtsc
        <cpu><feature policy="disable" name="invtsc"/></cpu>           | ''
        <os><kernel>/installer</kernel></os>                           | without the file /installer
        <devices><disk><source file="/a"/><readonly/></disk></devices> | without the file /a
        <devices><disk><readonly/></disk></devices>                    | ''
        <on_reboot>destroy</on_reboot>                                 | its next reboot powers it off
        """)
    void only_what_hinders_the_instance_is_reported(String live, String expected) throws IOException {
        Set<String> notes = domain(live, "").notes().keySet();
        assertEquals(expected.isEmpty() ? 0 : 1, notes.size(), notes::toString);
        assertTrue(notes.toString().contains(expected), notes::toString);
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        <devices><disk><source file="/a"/><readonly/></disk></devices>        | ''                             | true
        <devices><disk><source file="/a"/><readonly/><boot/></disk></devices> | ''                             | false
        <os><boot dev="cdrom"/><boot dev="hd"/></os>                          | <os><boot dev="hd"/></os>      | false
        <os><kernel>/installer</kernel></os>                                  | ''                             | false
        ''                                                                    | <on_reboot>destroy</on_reboot> | false
        """)
    void a_reboot_never_runs_an_installer_again_or_overrides_the_definition(String live, String next, boolean allowed)
            throws IOException {
        assertEquals(
                allowed, domain(live + "<on_reboot>destroy</on_reboot>", next).shouldSurviveReboot());
    }
}
