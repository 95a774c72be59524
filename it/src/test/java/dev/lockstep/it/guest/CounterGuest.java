package dev.lockstep.it.guest;

import dev.lockstep.it.Host;
import java.util.stream.Stream;

/// The counters on the disk of `it/rigs/counting-guest.s`, which reveal a lost write and a second instance.
public record CounterGuest(int boots, int writes, int faults, int shutdowns) {
    /// Returns the libvirt domain `vm1` with a disk.
    public static String domain(String disk) {
        return """
            <domain type='qemu'>
              <name>vm1</name>
              <uuid>6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b</uuid>
              <memory unit='MiB'>16</memory>
              <os><type arch='x86_64' machine='pc'>hvm</type></os>
              <features><acpi/></features>
              <devices>%s<controller type='usb' model='none'/><memballoon model='none'/></devices>
            </domain>""".formatted(disk);
    }

    /// Reads the counters from a raw image on a host.
    public static CounterGuest read(Host host, String image) {
        return parse(host.run("od -An -j512 -N16 -td4 " + image));
    }

    /// Reads the counters from the memory of the running domain `vm1`.
    public static CounterGuest readMemory(Host host) {
        return parse(host.run("virsh qemu-monitor-command vm1 --hmp 'xp /4wd 0x8000' | cut -d: -f2"));
    }

    private static CounterGuest parse(String counters) {
        int[] words =
                Stream.of(counters.split(" +")).mapToInt(Integer::parseInt).toArray();
        return new CounterGuest(words[0], words[1], words[2], words[3]);
    }
}
