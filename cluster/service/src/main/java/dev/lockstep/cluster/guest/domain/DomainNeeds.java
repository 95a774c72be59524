package dev.lockstep.cluster.guest.domain;

import java.io.IOException;
import java.nio.file.Path;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.stream.Stream;

/// Lists the resources of a host that a domain names, which a dry run does not open. Each need is a
/// kind, a space and a name. `LinuxMachine` checks the kinds that are constants here, and `guest-helper` the others.
///
/// Each part of the XML that has become a need is removed from it. What remains must be [VirtualHardware], or else it
/// is [#unchecked], and binds the guest to its host.
public final class DomainNeeds {
    public static final String CPUS = "CPUs";
    public static final String NODES = "NUMA nodes";
    public static final String ADDRESS = "address";
    public static final String USB = "USB device";

    /// A need that the domain's own instance uses up. Its name is an address, a colon and a number.
    public static final String PORT = "free port";

    private static final String FILE = "file";
    private static final String INTERFACE = "interface";

    /// The results of [#unchecked] by the XML, which each status would otherwise parse for every guest.
    private static final Map<String, List<String>> UNCHECKED = Collections.synchronizedMap(new WeakHashMap<>());

    private final Path socket;
    private final Set<String> needs = new LinkedHashSet<>();
    private final Set<String> unchecked = new LinkedHashSet<>();

    private DomainNeeds(String xml, Path socket) throws IOException {
        this.socket = socket;
        Xml domain = Xml.parse(xml);
        domain.all("devices").forEach(it -> it.children().forEach(this::takeDevice));
        takeMachine(domain);
        unchecked.addAll(VirtualHardware.otherParts(domain));
    }

    /// Returns what a domain needs from its host.
    ///
    /// @param socket the NBD socket of the cluster
    public static Set<String> of(String xml, Path socket) throws IOException {
        return new DomainNeeds(xml, socket).needs;
    }

    /// Returns the parts of a definition that may depend on its host, and that no host checks. Thread-safe.
    public static List<String> unchecked(String definition) {
        return UNCHECKED.computeIfAbsent(definition, xml -> {
            try {
                // Every UNIX socket can be checked, so the path of the cluster's makes no difference.
                return List.copyOf(new DomainNeeds(xml, Path.of("/")).unchecked);
            } catch (IOException _) {
                // No host can start this definition.
                return List.of();
            }
        });
    }

    private void takeMachine(Xml domain) {
        add(FILE, domain.get("type").equals("kvm") ? "/dev/kvm" : "");
        takeTexts(FILE, domain, "os/loader", "os/kernel", "os/initrd", "os/shim", "os/dtb", "os/acpi/table");
        takeTexts(FILE, domain, "devices/emulator", "blkiotune/device/path");
        take(FILE, "file", domain, "sysinfo/entry");
        take(CPUS, "cpuset", domain, "vcpu", "cputune/vcpupin", "cputune/emulatorpin", "cputune/iothreadpin");
        take(NODES, "nodeset", domain, "numatune/memory", "numatune/memnode");
        if (all(domain, "vcpu", "numatune/memory")
                .anyMatch(it -> it.get("placement").equals("auto"))) {
            add("program", "numad");
        }
        for (Xml nvram : domain.all("os/nvram")) {
            DomainDisk variables = new DomainDisk(nvram, socket);
            if (variables.volume().isEmpty()) {
                add(FILE, variables.template());
                addParent(variables.path());
            }
            nvram.detach();
        }
        for (Xml label : domain.all("seclabel")) {
            switch (label.get("type").equals("none") ? "none" : label.get("model")) {
                case "", "none", "dac" -> {}
                case "apparmor" -> add(FILE, "/sys/kernel/security/apparmor");
                case "selinux" -> add(FILE, "/sys/fs/selinux/enforce");
                default -> unchecked.add(label.describe());
            }
            label.detach();
        }
        // libvirt creates only its default partition.
        all(domain, "resource/partition")
                .filter(it -> it.content().equals("/machine"))
                .forEach(Xml::detach);
    }

    private void takeDevice(Xml device) {
        take(FILE, "file", device, "rom");
        boolean known = switch (device.tag()) {
            case "disk" -> takeDisk(device);
            case "interface" -> takeInterface(device);
            case "serial", "parallel", "console", "channel", "redirdev" -> takeCharacterDevice(device);
            case "smartcard" -> device.get("mode").equals("passthrough") && takeCharacterDevice(device);
            case "graphics" -> takeGraphics(device);
            case "hostdev" -> takeHostDevice(device);
            case "rng", "tpm", "crypto" -> device.all("backend").stream().allMatch(this::takeBackend);
            case "audio" -> List.of("none", "spice").contains(device.get("type"));
            default -> {
                takePaths(device);
                yield true;
            }
        };
        if (!known) {
            unchecked.add(device.describe());
            device.detach();
        }
    }

    private void takePaths(Xml device) {
        switch (device.tag()) {
            case "filesystem" -> {
                List.of("dir", "file", "dev", "socket").forEach(it -> take(FILE, it, device, "source"));
                take(FILE, "path", device, "binary");
                device.remove("source", "target");
            }
            case "input" -> {
                List.of("dev", "evdev").forEach(it -> take(FILE, it, device, "source"));
                device.remove("source");
            }
            case "memory" -> {
                takeTexts(FILE, device, "source/path");
                takeTexts(NODES, device, "source/nodemask");
                device.remove("source/alignsize", "source/pmem");
                device.first("source").filter(it -> it.children().isEmpty()).ifPresent(Xml::detach);
            }
            case "shmem" ->
                all(device, "server").filter(it -> !it.get("path").isEmpty()).forEach(it -> {
                    add(FILE, it.get("path"));
                    it.detach();
                });
            case "video" -> take(FILE, "rendernode", device, "model/acceleration");
            case "vsock" -> add(FILE, "/dev/vhost-vsock");
            default -> {}
        }
    }

    /// A writable disk outside the cluster binds the guest through its `LocalState`.
    private boolean takeDisk(Xml disk) {
        take("secret", "uuid", disk, "source/encryption/secret", "encryption/secret");
        boolean known = new DomainDisk(disk, socket).isWritable()
                ? all(disk, "backingStore").allMatch(this::addLayer)
                : disk.get("source", "startupPolicy").equals("optional") || addLayer(disk);
        disk.remove("source", "backingStore", "mirror", "encryption", "auth");
        return known;
    }

    /// Adds an image that the guest only reads, with its backing chain. Returns whether hosts can check them.
    private boolean addLayer(Xml layer) {
        take("secret", "uuid", layer, "source/encryption/secret");
        if (layer.has("source") && new DomainDisk(layer, socket).volume().isEmpty()) {
            Xml source = layer.child("source");
            switch (layer.get("type")) {
                case "", "file", "block", "dir", "vhostuser", "vhostvdpa" ->
                    List.of("file", "dev", "dir", "path").forEach(it -> add(FILE, source.get(it)));
                case "volume" -> add("pool-volume", source.get("pool") + "/" + source.get("volume"));
                default -> {
                    if (source.get("host", "socket").isEmpty()) {
                        return false;
                    }
                    add(FILE, source.get("host", "socket"));
                }
            }
        }
        return !layer.has("source/reservations")
                && all(layer, "backingStore", "source/dataStore").allMatch(this::addLayer);
    }

    private boolean takeInterface(Xml device) {
        Xml source = device.child("source");
        switch (device.get("type")) {
            case "", "network", "bridge", "direct", "user", "ethernet", "hostdev", "null" -> {
                String network = source.get("network");
                add("network", network);
                add("portgroup", source.get("portgroup").isEmpty() ? "" : network + "/" + source.get("portgroup"));
                add(INTERFACE, network.isEmpty() ? source.get("bridge") + source.get("dev") : "");
            }
            case "vdpa" -> add(FILE, source.get("dev"));
            case "vhostuser" -> {
                addSocket(source);
                add(INTERFACE, source.get("dev"));
            }
            default -> {
                return false;
            }
        }
        add(INTERFACE, device.get("target", "managed").equals("no") ? device.get("target", "dev") : "");
        add("program", device.get("backend", "type").equals("passt") ? "passt" : "");
        addParent(device.get("backend", "logFile"));
        List.of("tap", "vhost").forEach(it -> take(FILE, it, device, "backend"));
        take(FILE, "path", device, "script", "downscript");
        take("nwfilter", "filter", device, "filterref");
        String port = device.get("virtualport", "type");
        if (port.isEmpty() || port.equals("openvswitch")) {
            add("program", port.isEmpty() ? "" : "ovs-vsctl");
            device.remove("virtualport");
        }
        device.remove("source", "backend", "script", "downscript", "filterref");
        return true;
    }

    private boolean takeCharacterDevice(Xml device) {
        Xml source = device.child("source");
        switch (device.get("type")) {
            case "", "pty", "null", "vc", "stdio", "spicevmc", "spiceport", "qemu-vdagent" -> {}
            case "dev" -> add(FILE, source.get("path"));
            case "pipe" -> add("pipe", source.get("path"));
            case "file" -> addParent(source.get("path"));
            case "unix" -> addSocket(source);
            case "tcp" -> {
                if (!source.get("mode").equals("bind") || source.get("tls").equals("yes")) {
                    return false;
                }
                addListener(source.get("host"), source.get("service"));
            }
            default -> {
                return false;
            }
        }
        addParent(device.get("log", "file"));
        device.unset("tty").remove("source", "log");
        return true;
    }

    private boolean takeGraphics(Xml graphics) {
        take("network", "network", graphics, "listen");
        String address = graphics.get("listen").isEmpty() ? graphics.get("listen", "address") : graphics.get("listen");
        addListener(address, graphics.get("websocket"));
        if (!graphics.get("autoport").equals("yes")) {
            List.of("port", "tlsPort").forEach(it -> addListener(address, graphics.get(it)));
        }
        addParent(graphics.get("socket"));
        addParent(graphics.get("listen", "socket"));
        boolean renders = graphics.get("type").equals("egl-headless")
                || graphics.get("gl", "enable").equals("yes");
        add(
                FILE,
                renders && graphics.get("gl", "rendernode").isEmpty() ? "/dev/dri" : graphics.get("gl", "rendernode"));
        graphics.unset("socket", "passwd").remove("listen", "gl");
        return List.of("", "vnc", "spice", "egl-headless").contains(graphics.get("type"));
    }

    /// A device that is named by its address is a matter of `Passthrough`.
    private boolean takeHostDevice(Xml device) {
        Xml source = device.child("source");
        source.detach();
        if (device.get("type").equals("mdev")) {
            add(FILE, "/sys/bus/mdev/devices/" + source.get("address", "uuid"));
        } else if (source.has("vendor") && !source.get("startupPolicy").equals("optional")) {
            add(USB, (source.get("vendor", "id") + ":" + source.get("product", "id")).replace("0x", ""));
        }
        return List.of("mdev", "pci", "usb", "scsi").contains(device.get("type"))
                && (source.has("address") || source.has("vendor"));
    }

    private boolean takeBackend(Xml backend) {
        backend.detach();
        switch (backend.get("model").isEmpty() ? backend.get("type") : backend.get("model")) {
            case "builtin" -> {}
            case "random" -> add(FILE, backend.content().strip());
            case "passthrough" -> add(FILE, backend.has("device") ? backend.get("device", "path") : "/dev/tpm0");
            case "external" -> add(FILE, backend.get("source", "path"));
            case "emulator" -> {
                add("program", "swtpm");
                add("secret", backend.get("encryption", "secret"));
                addParent(backend.get("source", "path"));
            }
            default -> {
                return backend.get("model").equals("egd") && takeCharacterDevice(backend);
            }
        }
        return true;
    }

    private void addSocket(Xml source) {
        if (List.of("bind", "server").contains(source.get("mode"))) {
            addParent(source.get("path"));
        } else {
            add(FILE, source.get("path"));
        }
    }

    /// Adds the directory of a file that a start creates, unless libvirt creates the directory too.
    private void addParent(String path) {
        if (!path.matches(
                "/(var/lib|run|var/run)/libvirt/qemu/(nvram|(channel/(target/)?)?(domain-)?-?[0-9]+-[^/]*)/[^/]*")) {
            add("directory", path.substring(0, Math.max(path.lastIndexOf('/'), 0)));
        }
    }

    private void addListener(String address, String port) {
        add(ADDRESS, address);
        int number = port.matches("[0-9]{1,5}") ? Integer.parseInt(port) : 0;
        if (number >= 1024 && number <= 0xffff) {
            add(PORT, (address.isEmpty() ? "127.0.0.1" : address) + ":" + number);
        } else if (number > 0) {
            // The service cannot test a privileged port.
            unchecked.add("port " + number);
        }
    }

    private static Stream<Xml> all(Xml parent, String... paths) {
        return Stream.of(paths).flatMap(it -> parent.all(it).stream());
    }

    /// Turns an attribute of the elements at some paths into needs.
    private void take(String kind, String attribute, Xml parent, String... paths) {
        all(parent, paths).forEach(it -> {
            add(kind, it.get(attribute));
            it.unset(attribute);
        });
    }

    /// Turns the elements at some paths into needs, which their texts name.
    private void takeTexts(String kind, Xml parent, String... paths) {
        all(parent, paths).forEach(it -> add(kind, it.content().strip()));
        parent.remove(paths);
    }

    private void add(String kind, String name) {
        if (name.chars().anyMatch(Character::isISOControl) || !name.equals(name.strip())) {
            unchecked.add("%s whose name has a control character or an outer space".formatted(kind));
        } else if (!name.isEmpty()) {
            needs.add(kind + " " + name);
        }
    }
}
