package dev.lockstep.cluster.guest.domain;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Each part of a definition is virtual, a need, or unchecked.
class DomainNeedsTest {
    private static final Path SOCKET = Path.of("/run/test.sock");

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '"', textBlock = """
        file /up          | <interface type='ethernet'><script path='/up'/></interface>
        interface tap0    | <interface type='ethernet'><target dev='tap0' managed='no'/></interface>
        directory /ovs    | <interface type='vhostuser'><source type='unix' mode='server' path='/ovs/a'/></interface>
        file /run/a       | <channel type='unix'><source mode='connect' path='/run/a'/></channel>
        directory /run/a  | <redirdev type='unix'><source mode='bind' path='/run/a/b'/></redirdev>
        pipe /a           | <serial type='pipe'><source path='/a'/></serial>
        file /egd         | <rng><backend model='egd' type='unix'><source mode='connect' path='/egd'/></backend></rng>
        file /pmem        | <memory model='nvdimm'><source><path>/pmem</path></source></memory>
        file /shm         | <shmem><server path='/shm'/></shmem>
        file /fs          | <filesystem><source socket='/fs'/><target dir='/mnt'/></filesystem>
        directory /vnc    | <graphics type='vnc' passwd='/x'><listen type='socket' socket='/vnc/a'/></graphics>
        pool-volume iso/a | <disk type='volume'><source pool='iso' volume='a'/><readonly/></disk>
        file /base        | <disk><source/><backingStore type='file'><source file='/base'/><backingStore/></backingStore></disk>
        """)
    void a_resource_of_the_host_is_a_need(String need, String device) throws IOException {
        String xml = "<domain><devices>%s</devices></domain>".formatted(device);
        assertEquals(Set.of(need), DomainNeeds.of(xml, SOCKET));
        assertEquals(List.of(), DomainNeeds.unchecked(xml));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '"', textBlock = """
        <qemu:commandline>        | <qemu:commandline><qemu:arg value='-s'/></qemu:commandline>
        <future> in <devices>     | <devices><future/></devices>
        <source> in <video>       | <devices><video><source name='a'/></video></devices>
        <future> in <features>    | <features><future file='/a'/></features>
        <interface type='future'> | <devices><interface type='future'/></devices>
        <serial type='tcp'>       | <devices><serial type='tcp'><source mode='connect' service='2000'/></serial></devices>
        <disk type='network'>     | <devices><disk type='network'><source protocol='rbd'/><readonly/></disk></devices>
        <partition> in <resource> | <resource><partition>/machine/db</partition></resource>
        """)
    void anything_else_is_unchecked(String part, String xml) {
        assertEquals(List.of(part), DomainNeeds.unchecked("<domain>%s</domain>".formatted(xml)));
    }

    @Test
    void a_usual_desktop_is_portable() throws IOException {
        String xml = """
            <domain type='kvm'><name>a</name><description>/srv</description><metadata><x:os id='/a'/></metadata>
            <vcpu placement='static'>2</vcpu><resource><partition>/machine</partition></resource>
            <os firmware='efi'><type>hvm</type><firmware><feature name='secure-boot'/></firmware><boot dev='hd'/>
            <nvram>/var/lib/libvirt/qemu/nvram/a_VARS.fd</nvram></os>
            <features><acpi/><smm/></features><cpu mode='host-model'/><clock><timer name='rtc'/></clock><devices>
            <disk type='file' device='cdrom'><driver name='qemu'/><target dev='sda'/><readonly/></disk>
            <disk type='network'><source protocol='nbd' name='iso'><host socket='/run/test.sock'/></source><readonly/></disk>
            <controller type='pci'><model name='pcie-root-port'/><target chassis='1'/><address type='pci'/></controller>
            <interface type='network'><mac/><source network='default'/><model type='virtio'/></interface>
            <console type='pty' tty='/dev/pts/1'><source path='/dev/pts/1'/><target type='serial'/></console>
            <channel type='unix'><source mode='bind' path='/run/libvirt/qemu/channel/1-a/agent'/></channel>
            <graphics type='spice' autoport='yes'><listen type='address'/><image compression='off'/></graphics>
            <input type='tablet'/><sound/><audio type='spice'/><video><model/></video><redirdev type='spicevmc'/>
            <watchdog/><memballoon/><rng><backend model='random'>/dev/urandom</backend></rng></devices>
            <seclabel type='dynamic' model='dac'/></domain>""";
        assertEquals(Set.of("file /dev/kvm", "file /dev/urandom", "network default"), DomainNeeds.of(xml, SOCKET));
        assertEquals(List.of(), DomainNeeds.unchecked(xml));
    }
}
