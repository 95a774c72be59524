package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.guest.domain.Xml;
import java.io.IOException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// Finds the `DomainNeeds` that a host does not meet. A need is met if the host has that resource and all to which it
/// refers, such as the bridge of a network or the backing file of an image.
public final class UnmetNeeds {
    /// A resource at the end of so many references counts as missing, which ends a cycle.
    private static final int DEPTH_MAX = 32;

    private static final Pattern BACKING_FILE =
            Pattern.compile("(?m)^backing file: (?:.* \\(actual path: (.*)\\)|(.*))$");

    private UnmetNeeds() {}

    /// Returns each unmet need with the first missing resource to which it leads, which may be the need itself.
    ///
    /// @throws IOException if the host has no working libvirt, even if there are no needs
    public static Map<String, String> find(Libvirt libvirt, Set<String> needs) throws IOException {
        Map<String, List<String>> present = explore(libvirt, needs);
        Map<String, String> unmet = new TreeMap<>();
        needs.forEach(need -> firstMissing(present, need, 0).ifPresent(it -> unmet.put(need, it)));
        return unmet;
    }

    /// Returns the references of each resource that the host has, with one request for each level of references.
    private static Map<String, List<String>> explore(Libvirt libvirt, Set<String> needs) throws IOException {
        Map<String, List<String>> present = new HashMap<>();
        Set<String> known = new HashSet<>(needs);
        Set<String> level = needs;
        int depth = 0;
        do {
            Set<String> next = new TreeSet<>();
            libvirt.probe(level)
                    .forEach((resource, description) -> references(resource, description)
                            .ifPresent(found -> {
                                present.put(resource, found);
                                next.addAll(found);
                            }));
            next.removeAll(known);
            known.addAll(next);
            level = next;
        } while (!level.isEmpty() && ++depth < DEPTH_MAX);
        return present;
    }

    private static Optional<String> firstMissing(Map<String, List<String>> present, String resource, int depth) {
        List<String> references = present.get(resource);
        return references == null || depth == DEPTH_MAX
                ? Optional.of(resource)
                : references.stream()
                        .flatMap(it -> firstMissing(present, it, depth + 1).stream())
                        .findFirst();
    }

    /// Returns the resources to which a description refers; empty if it shows that the resource itself is missing.
    private static Optional<List<String>> references(String resource, String description) {
        if (description.isEmpty()) {
            return Optional.of(List.of());
        }
        try {
            String kind = resource.substring(0, resource.indexOf(' '));
            if (kind.equals("portgroup") && !hasPortGroup(description, resource.substring(resource.indexOf('/') + 1))) {
                return Optional.empty();
            }
            Stream<String> found = switch (kind) {
                case "file" ->
                    BACKING_FILE
                            .matcher(description)
                            .results()
                            .map(it -> "file " + it.group(it.group(1) == null ? 2 : 1));
                case "pool-volume" ->
                    description.lines().filter(it -> it.startsWith("/")).map(it -> "file " + it);
                case "network", "nwfilter" -> xmlReferences(Xml.parse(description));
                default -> Stream.empty();
            };
            // A name that is not UTF-8 has lost bytes, so it cannot be checked.
            return Optional.of(found.filter(it -> !it.contains("\uFFFD")).toList());
        } catch (IOException _) {
            // The resource exists, and a false obstacle would prevent a failover.
            return Optional.of(List.of());
        }
    }

    private static boolean hasPortGroup(String network, String name) throws IOException {
        return Xml.parse(network).all("portgroup").stream()
                .anyMatch(it -> it.get("name").equals(name));
    }

    private static Stream<String> xmlReferences(Xml element) {
        Stream<String> own = switch (element.tag()) {
            case "bridge" -> named("interface", element.get("name"));
            case "forward", "interface", "pf" -> named("interface", element.get("dev"));
            case "filterref" -> named("nwfilter", element.get("filter"));
            case "virtualport" -> named("program", element.get("type").equals("openvswitch") ? "ovs-vsctl" : "");
            case "address" -> named("file", element.get("type").equals("pci") ? pciPath(element) : "");
            default -> Stream.empty();
        };
        return Stream.concat(
                own,
                element.children().stream()
                        .filter(it -> !it.tag().equals("metadata"))
                        .flatMap(UnmetNeeds::xmlReferences));
    }

    private static Stream<String> named(String kind, String name) {
        return name.isEmpty() ? Stream.empty() : Stream.of(kind + " " + name);
    }

    private static String pciPath(Xml address) {
        return "/sys/bus/pci/devices/%s:%s:%s.%s"
                .formatted(address.get("domain"), address.get("bus"), address.get("slot"), address.get("function"))
                .replace("0x", "");
    }
}
