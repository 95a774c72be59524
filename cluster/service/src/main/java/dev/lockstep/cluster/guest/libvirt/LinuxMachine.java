package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.guest.domain.DomainNeeds;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;

/// The resources that libvirt checks only while it starts QEMU. Reading them needs no privilege and starts no process.
///
/// @param root the directory that has `proc` and `sys`
public record LinuxMachine(Path root) {
    static final LinuxMachine LOCAL = new LinuxMachine(Path.of("/"));

    /// Whether a need is of a kind that [#lacks] checks.
    static boolean checks(String need) {
        return Stream.of(DomainNeeds.CPUS, DomainNeeds.NODES, DomainNeeds.ADDRESS, DomainNeeds.PORT, DomainNeeds.USB)
                .anyMatch(kind -> need.startsWith(kind + " "));
    }

    /// Whether the machine lacks one of the [DomainNeeds]. It is false for a kind that `guest-helper` checks.
    boolean lacks(String need) {
        int space = need.lastIndexOf(' ');
        String name = need.substring(space + 1);
        return switch (need.substring(0, Math.max(space, 0))) {
            case DomainNeeds.CPUS -> lacksUnits("cpu", name);
            case DomainNeeds.NODES -> lacksUnits("node", name);
            case DomainNeeds.ADDRESS -> cannotBind(name, 0);
            case DomainNeeds.PORT -> {
                int colon = name.lastIndexOf(':');
                String address = name.substring(0, colon);
                yield cannotBind(address, Integer.parseInt(name.substring(colon + 1))) && !cannotBind(address, 0);
            }
            case DomainNeeds.USB ->
                list("sys/bus/usb/devices").stream()
                        .noneMatch(it -> name.equals(read(it + "/idVendor") + ":" + read(it + "/idProduct")));
            default -> false;
        };
    }

    /// The kernel accepts a set of CPUs or nodes if all of them can exist, and one is online.
    private boolean lacksUnits(String kind, String list) {
        BitSet wanted = NumberSet.parse(list);
        BitSet online = NumberSet.parse(read("sys/devices/system/%s/online".formatted(kind)));
        BitSet possible = NumberSet.parse(read("sys/devices/system/%s/possible".formatted(kind)));
        return !online.isEmpty() && (!wanted.intersects(online) || wanted.length() > possible.length());
    }

    /// The socket never listens, so it does not keep a starting QEMU from using the port.
    private static boolean cannotBind(String address, int port) {
        try (Socket socket = new Socket()) {
            socket.setReuseAddress(true);
            socket.bind(new InetSocketAddress(address, port));
            return false;
        } catch (IOException _) {
            return true;
        }
    }

    /// Implements [Libvirt#pciModel].
    String pciModel(String address) {
        String device = "sys/bus/pci/devices/" + address;
        String vendor = read(device + "/vendor");
        return vendor.isEmpty() ? "" : (vendor + ":" + read(device + "/device")).replace("0x", "");
    }

    Libvirt.Memory memory() throws IOException {
        List<String> meminfo = Files.readAllLines(root.resolve("proc/meminfo"));
        long availableBytes = bytes(meminfo, "MemAvailable:");
        Map<Long, Long> hugeBytes = new TreeMap<>();
        for (String pool : list("sys/kernel/mm/hugepages")) {
            long pageBytes = number(pool) << 10;
            long free = number(read(pool + "/free_hugepages")) - number(read(pool + "/resv_hugepages"));
            long onDemand = number(read(pool + "/nr_overcommit_hugepages")) - number(read(pool + "/surplus_hugepages"));
            hugeBytes.put(pageBytes, (free + Math.clamp(onDemand, 0, availableBytes / pageBytes)) * pageBytes);
        }
        hugeBytes.put(Libvirt.Memory.DEFAULT_HUGE_PAGE, hugeBytes.getOrDefault(bytes(meminfo, "Hugepagesize:"), 0L));
        return new Libvirt.Memory(availableBytes, bytes(meminfo, "SwapFree:"), hugeBytes);
    }

    private static long bytes(List<String> meminfo, String key) {
        return meminfo.stream()
                .filter(line -> line.startsWith(key))
                .mapToLong(line -> number(line) << 10)
                .sum();
    }

    private static long number(String text) {
        String digits = "0" + text.replaceAll("[^0-9]", "");
        return digits.length() > 18 ? Long.MAX_VALUE : Long.parseLong(digits);
    }

    /// Returns an attribute; empty if the kernel or the device lacks it.
    private String read(String file) {
        try {
            return Files.readString(root.resolve(file)).strip();
        } catch (IOException _) {
            return "";
        }
    }

    /// Returns the paths of a directory's entries; none if the kernel lacks the directory.
    private List<String> list(String directory) {
        try (Stream<Path> entries = Files.list(root.resolve(directory))) {
            return entries.map(it -> directory + "/" + it.getFileName()).toList();
        } catch (IOException _) {
            return List.of();
        }
    }
}
