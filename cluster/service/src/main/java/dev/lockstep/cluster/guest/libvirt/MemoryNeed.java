package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.Xml;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Memory;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/// The memory that a domain takes from its host.
///
/// @param ordinaryBytes the part that is not in huge pages
/// @param hugeBytes the rest, with the keys of [Memory#freeHugeBytes]
public record MemoryNeed(long ordinaryBytes, Map<Long, Long> hugeBytes) {
    public static MemoryNeed of(Definition guest) throws IOException {
        Map<Long, Long> huge = new TreeMap<>();
        if (guest.xml().contains("<hugepages")) {
            Xml domain = Xml.parse(guest.xml());
            for (Xml backing : domain.all("memoryBacking/hugepages")) {
                List<Xml> cells = domain.all("cpu/numa/cell");
                if (cells.isEmpty()) {
                    addCell(huge, backing, 0, guest.memoryBytes());
                }
                for (int cell = 0; cell < cells.size(); cell++) {
                    addCell(huge, backing, cell, bytes(cells.get(cell).get("memory")));
                }
            }
        }
        return new MemoryNeed(
                guest.memoryBytes() - huge.values().stream().mapToLong(it -> it).sum(), huge);
    }

    /// Counts a NUMA cell of the guest under the size of its pages, if those are huge.
    private static void addCell(Map<Long, Long> huge, Xml backing, int cell, long bytes) {
        List<Xml> pages = backing.all("page");
        if (pages.isEmpty()) {
            huge.merge(Memory.DEFAULT_HUGE_PAGE, bytes, Long::sum);
        }
        pages.stream()
                .filter(it -> NumberSet.parse(it.get("nodeset")).get(cell))
                .findFirst()
                .or(() ->
                        pages.stream().filter(it -> it.get("nodeset").isEmpty()).findFirst())
                .map(it -> bytes(it.get("size")))
                // libvirt also accepts the size of an ordinary page.
                .filter(it -> it >= 1 << 20)
                .ifPresent(it -> huge.merge(it, bytes, Long::sum));
    }

    /// libvirt prints all sizes in KiB.
    private static long bytes(String kibibytes) {
        return kibibytes.matches("[0-9]{1,15}") ? Long.parseLong(kibibytes) << 10 : 0;
    }

    /// Returns how much of a host's memory the domain can use without swapping.
    public long usableBytes(Memory host) {
        return Math.min(ordinaryBytes, host.availableBytes())
                + hugeBytes.entrySet().stream()
                        .mapToLong(it ->
                                Math.min(it.getValue(), host.freeHugeBytes().getOrDefault(it.getKey(), 0L)))
                        .sum();
    }

    /// Returns what a host lacks even if it swaps, for `Readiness.lacks`.
    public List<String> lacks(Memory host) {
        List<String> lacks = new ArrayList<>();
        if (host.availableBytes() + host.freeSwapBytes() < ordinaryBytes) {
            lacks.add("%d MiB of free memory".formatted(ordinaryBytes >> 20));
        }
        hugeBytes.forEach((page, bytes) -> {
            if (host.freeHugeBytes().getOrDefault(page, 0L) < bytes) {
                lacks.add("%d MiB of free huge pages".formatted(bytes >> 20)
                        + (page == Memory.DEFAULT_HUGE_PAGE ? "" : " of %d MiB each".formatted(page >> 20)));
            }
        });
        return lacks;
    }
}
