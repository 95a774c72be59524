package dev.lockstep.cluster.guest.domain;

import dev.lockstep.runtime.HostRuntime;
import java.util.List;
import java.util.UUID;
import java.util.random.RandomGenerator;
import java.util.stream.Stream;

/// The parts of a domain's XML in which a copy or an earlier state must differ from the original. Its methods change
/// that document. Not thread-safe.
record DomainIdentity(Xml domain) {
    private static final List<String> CHARACTER_DEVICES = List.of("serial", "console", "parallel", "channel");

    /// Changes the VM generation ID, if there is one. A guest learns from it that its disks have gone back in time.
    void renewGeneration() {
        domain.all("genid").forEach(it -> it.setContent(randomUuid()));
    }

    /// Changes the UUID and the MAC addresses.
    void renewAddresses() {
        String old = domain.child("uuid").content();
        String next = randomUuid();
        domain.child("uuid").setContent(next);
        domain.all("sysinfo/system/entry").stream()
                .filter(it -> it.content().equalsIgnoreCase(old))
                .forEach(it -> it.setContent(next));
        domain.all("devices/interface").forEach(it -> it.child("mac").set("address", randomMac()));
    }

    /// Replaces the files, sockets and ports that a copy would share with its original on one host. libvirt chooses
    /// those that are removed.
    void separate(String original, String copy) {
        domain.remove("devices/interface/target");
        domain.all("devices/vsock/cid").forEach(it -> it.unset("address").set("auto", "yes"));
        for (Xml graphics : domain.all("devices/graphics")) {
            if (!graphics.get("port").isEmpty()) {
                graphics.unset("port", "tlsPort").set("autoport", "yes");
            }
            graphics.unset("socket").all("listen").forEach(it -> it.unset("socket"));
        }
        CHARACTER_DEVICES.stream()
                .flatMap(tag -> domain.all("devices/" + tag).stream())
                .forEach(it -> separate(it, original, copy));
    }

    private static void separate(Xml device, String original, String copy) {
        device.all("log").forEach(it -> it.set("file", pathOfCopy(it.get("file"), original, copy)));
        String type = device.get("type");
        String path = device.get("source", "path");
        boolean listens =
                device.all("source").stream().anyMatch(it -> it.get("mode").equals("bind"));
        if (path.contains("/libvirt/qemu/channel/")) {
            device.remove("source");
        } else if (!path.isEmpty() && (type.equals("file") || listens)) {
            device.child("source").set("path", pathOfCopy(path, original, copy));
        } else if (type.equals("pipe") || (listens && !type.equals("unix"))) {
            device.remove("source", "protocol").set("type", "pty");
        }
    }

    /// Returns another path in the same directory, which is known to exist: `vm1-serial.log` becomes
    /// `vm2-serial.log`, and `console.log` becomes `vm2-console.log`.
    private static String pathOfCopy(String path, String original, String copy) {
        if (path.equals("/dev/null")) {
            return path;
        }
        int start = path.lastIndexOf('/') + 1;
        String file = path.substring(start);
        boolean isNamed = Stream.of("-", ".", "_").anyMatch(it -> file.startsWith(original + it));
        return path.substring(0, start) + copy + (isNamed ? file.substring(original.length()) : "-" + file);
    }

    /// Returns a UUID of version 4.
    private static String randomUuid() {
        RandomGenerator random = HostRuntime.CURRENT.random();
        return new UUID((random.nextLong() & ~0xf000L) | 0x4000L, (random.nextLong() >>> 2) | Long.MIN_VALUE)
                .toString();
    }

    private static String randomMac() {
        return "52:54:00" + randomUuid().substring(0, 6).replaceAll("..", ":$0");
    }
}
