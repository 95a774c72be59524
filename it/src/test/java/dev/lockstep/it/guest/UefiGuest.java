package dev.lockstep.it.guest;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.it.Host;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Base64;
import java.util.List;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A q35 guest from virt-install on [Hosts], with UEFI, a TPM, a CD-ROM and qemu-guest-agent: `it/rigs/uefi-guest`.
///
/// Its disks `vda` (qcow2) and `vdb` (raw) have ext4 file systems of 32 MiB, at `/mnt/vda` and `/mnt/vdb`. Its
/// kernel and its ISO are in `/share`. Each method takes the host on which the guest is expected to run.
///
/// @param name the name of the libvirt domain
record UefiGuest(String name) {
    static final String IMAGES = "/var/lib/libvirt/images";
    static final String ISO = "/share/uefi/tools.iso";

    /// Creates the domain on local files, and starts it. It does not wait for the boot.
    ///
    /// Its UUID begins with an octal digit, which would extend an escape before it in a pattern of the helpers.
    static UefiGuest install(Host host, String name) {
        host.hosts().build("""
            guest=$(it/rigs/uefi-guest)
            mkdir -p -m 755 "$share/uefi"; cp -n "$guest"/* "$share/uefi\"""");
        host.run("""
            [ -e %3$s ] || xorrisofs -quiet -o %3$s /etc/os-release
            cd %2$s
            for disk in a b; do mkfs.ext4 -q -b 4096 %1$s-$disk.raw 32M; done
            qemu-img convert -f raw -O qcow2 %1$s-a.raw %1$s-a.qcow2
            rm %1$s-a.raw
            chown libvirt-qemu %1$s-*
            virt-install --name %1$s --import --osinfo debian12 --virt-type qemu --machine q35 --cpu qemu64 \\
              --memory 192 --vcpus 1 --tpm emulator,version=2.0 --network none --graphics none --controller usb,model=none \\
              --boot uefi,firmware.feature0.name=secure-boot,firmware.feature0.enabled=no \\
              --boot kernel=/share/uefi/vmlinuz,initrd=/share/uefi/initrd,kernel_args='console=ttyS0 quiet cryptomgr.notests' \\
              --disk %2$s/%1$s-a.qcow2,discard=unmap --disk %2$s/%1$s-b.raw --disk %3$s,device=cdrom \\
              --uuid 1$(cut -c2- /proc/sys/kernel/random/uuid) --check all=off --noautoconsole""".formatted(name, IMAGES, ISO));
        return new UefiGuest(name);
    }

    /// Waits until the guest runs on a host and has mounted its disks.
    void awaitBoot(Host host) {
        host.eventually(agent(Json.object().put("execute", "guest-ping")));
    }

    /// Returns an ID that changes with each boot.
    String bootId(Host host) {
        return run(host, "cat /proc/sys/kernel/random/boot_id");
    }

    /// Durably stores a word of up to 32 characters on both disks, in a UEFI variable and in the TPM.
    void write(Host host, String word) {
        run(host, """
            for disk in /mnt/vda /mnt/vdb; do
              echo %1$s >$disk/word; head -c 64k /dev/urandom >$disk/data; sha256sum $disk/data >$disk/sum
            done
            sync; uefi-variable %1$s; tpm-value %1$s""".formatted(word));
    }

    /// Waits for the boot, and checks that the disks are writable and that all four places have the word of [#write].
    void assertHas(Host host, String word) {
        awaitBoot(host);
        assertEquals("vda=%1$s vdb=%1$s uefi=%1$s tpm=%1$s".formatted(word), run(host, """
            touch /mnt/vda/probe /mnt/vdb/probe; sync; echo 3 >/proc/sys/vm/drop_caches
            sha256sum -cs /mnt/vda/sum /mnt/vdb/sum
            echo vda=$(cat /mnt/vda/word) vdb=$(cat /mnt/vdb/word) uefi=$(uefi-variable) tpm=$(tpm-value)"""));
    }

    /// Runs commands of busybox's shell in the guest, all of which must succeed, and returns their output.
    String run(Host host, String commands) {
        return finish(host, begin(host, commands));
    }

    /// Starts commands in the guest, and returns the process ID for [#finish].
    long begin(Host host, String commands) {
        return result(host.run(exec(commands))).path("pid").asLong();
    }

    /// Like [#run], but waits while the guest is paused. The commands must be safe to repeat.
    void runWhenResumed(Host host, String commands) {
        finish(host, result(host.eventually(exec(commands))).path("pid").asLong());
    }

    private String exec(String commands) {
        ObjectNode request = Json.object().put("execute", "guest-exec");
        ObjectNode arguments =
                request.putObject("arguments").put("path", "/bin/sh").put("capture-output", true);
        List.of("-ec", "exec 2>&1\n" + commands).forEach(arguments.putArray("arg")::add);
        return agent(request);
    }

    /// Waits for the end of commands, which must succeed, and returns their output.
    String finish(Host host, long pid) {
        ObjectNode request = Json.object().put("execute", "guest-exec-status");
        request.putObject("arguments").put("pid", pid);
        JsonNode status = result(host.eventually(agent(request) + " | grep '\"exited\":true'"));
        String output =
                new String(Base64.getDecoder().decode(status.path("out-data").asString()), UTF_8).strip();
        assertEquals(0, status.path("exitcode").asInt(-1), output);
        return output;
    }

    private String agent(ObjectNode request) {
        return "virsh qemu-agent-command --timeout 60 %s '%s'"
                .formatted(name, Json.text(request).replace("'", "'\\''"));
    }

    private static JsonNode result(String reply) {
        try {
            return Json.parse(reply).path("return");
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
