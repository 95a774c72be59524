package dev.lockstep.cluster.simulation.libvirt;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.file.Path;
import java.util.List;
import java.util.UUID;

/// Builds the XML of a domain of 64 MiB, with a guest agent.
///
/// @param socket the NBD socket of the cluster
public record Domains(String name, String uuid, Path socket, String metadata, String os, String devices) {
    static final String ENDS_AT_REBOOT = "<on_reboot>destroy</on_reboot>";

    /// Returns a domain whose disks `vda`, `vdb` and so on are volumes. Its UUID follows from its name.
    public static Domains of(String name, Path socket, List<String> volumes) {
        Domains domain =
                new Domains(name, UUID.nameUUIDFromBytes(name.getBytes(UTF_8)).toString(), socket, "", "", "");
        for (int index = 0; index < volumes.size(); index++) {
            domain = domain.withDevice(disk("vd" + (char) ('a' + index), volumes.get(index), socket));
        }
        return domain;
    }

    /// Returns the disk that `docs/guests.md` shows.
    public static String disk(String target, String volume, Path socket) {
        return """
            <disk type='network' device='disk'><driver name='qemu' type='raw' error_policy='stop'/>%s\
            <target dev='%s' bus='virtio'/></disk>""".formatted(source(volume, socket, 60), target);
    }

    /// Returns the XML from which virt-install would start a domain's first instance.
    static String endingAtReboot(String xml) {
        return xml.replace("<devices>", ENDS_AT_REBOOT + "<devices>");
    }

    /// Returns a disk outside the cluster.
    public static String localDisk(String target, String file) {
        return "<disk type='file' device='disk'><source file='%s'/><target dev='%s' bus='virtio'/></disk>"
                .formatted(file, target);
    }

    /// Returns a CD-ROM, which makes the domain need `file PATH`.
    public static String cdrom(String path) {
        return "<disk type='file' device='cdrom'><source file='%s'/><target dev='sda'/><readonly/></disk>"
                .formatted(path);
    }

    /// Returns a CD-ROM on a volume, as `guest import` leaves it.
    public static String cdrom(String volume, Path socket) {
        return "<disk type='network' device='cdrom'>%s<target dev='sda'/><readonly/></disk>"
                .formatted(source(volume, socket, 31_536_000));
    }

    /// Returns a domain's XML with another CD-ROM, or without any if that is empty.
    public static String withCdrom(String xml, String cdrom) {
        return xml.replaceAll("(?s)<disk [^>]*cdrom.*?</disk>", "").replace("</devices>", cdrom + "</devices>");
    }

    private static String source(String volume, Path socket, int reconnectSeconds) {
        return "<source protocol='nbd' name='%s'><host transport='unix' socket='%s'/><reconnect delay='%d'/></source>"
                .formatted(volume, socket, reconnectSeconds);
    }

    static String nvramFile(String name) {
        return "/var/lib/libvirt/qemu/nvram/%s_VARS.fd".formatted(name);
    }

    public Domains withUuid(UUID other) {
        return new Domains(name, other.toString(), socket, metadata, os, devices);
    }

    public Domains withDevice(String xml) {
        return new Domains(name, uuid, socket, metadata, os, devices + xml);
    }

    /// Keeps the UEFI variables in a volume of at least 4 KiB.
    public Domains withUefi(String volume) {
        String nvram = "<nvram type='network'>%s</nvram>".formatted(source(volume, socket, 31_536_000));
        return new Domains(name, uuid, socket, metadata, nvram, devices);
    }

    /// Keeps the UEFI variables in a file, as before an import.
    public Domains withLocalUefi() {
        return new Domains(name, uuid, socket, metadata, "<nvram>%s</nvram>".formatted(nvramFile(name)), devices);
    }

    /// Adds a TPM whose state is replicated to a volume of 1 MiB.
    public Domains withTpm(String volume) {
        String named =
                "<metadata><lockstep:tpm xmlns:lockstep='urn:lockstep:tpm' volume='%s'/></metadata>".formatted(volume);
        return new Domains(name, uuid, socket, named, os, devices).withLocalTpm();
    }

    /// Adds a TPM without a volume, as before an import.
    public Domains withLocalTpm() {
        return withDevice("<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>");
    }

    public String xml() {
        return """
            <domain type='qemu'><name>%s</name><uuid>%s</uuid>%s<memory unit='KiB'>65536</memory>\
            <os><type arch='x86_64' machine='pc'>hvm</type>%s</os><features><acpi/></features><devices>%s\
            <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>\
            </devices></domain>""".formatted(name.replace("&", "&amp;").replace("<", "&lt;"), uuid, metadata, os, devices);
    }
}
