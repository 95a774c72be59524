package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.runtime.Time;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// Reads a domain's XML, or one of its elements, without the product's parser. It knows only the XML of [Domains] and
/// what the cluster makes of that.
record DomainText(String xml) {
    private static final Pattern DISK = Pattern.compile("<disk .*?</disk>", Pattern.DOTALL);
    private static final Pattern NVRAM = Pattern.compile("<nvram[^>]*/>|<nvram.*?</nvram>", Pattern.DOTALL);

    /// What QEMU does with a request that has failed.
    enum ErrorPolicy {
        REPORT,
        STOP,
        STOP_IF_FULL
    }

    /// A disk or a store of UEFI variables that is on a volume.
    record Drive(String volume, Path socket, Duration reconnectDelay, ErrorPolicy onWrite, ErrorPolicy onRead) {}

    String name() {
        return content("name");
    }

    String uuid() {
        return content("uuid");
    }

    long memoryBytes() {
        return Long.parseLong(content("memory")) << 10;
    }

    boolean hasHugePages() {
        return xml.contains("<hugepages");
    }

    boolean hasTpm() {
        return xml.contains("<tpm");
    }

    boolean hasAgent() {
        return xml.contains("org.qemu.guest_agent.0");
    }

    List<DomainText> disks() {
        return DISK.matcher(xml)
                .results()
                .map(MatchResult::group)
                .map(DomainText::new)
                .toList();
    }

    Optional<DomainText> nvram() {
        return NVRAM.matcher(xml)
                .results()
                .map(MatchResult::group)
                .map(DomainText::new)
                .findFirst();
    }

    /// Returns a copy in which the volume of another definition replaces a file of UEFI variables.
    DomainText withNvramOf(DomainText next) {
        return new DomainText(next.nvram()
                .filter(it -> it.drive().isPresent() && nvramFile().isPresent())
                .map(it -> xml.replace(nvram().orElseThrow().xml(), it.xml()))
                .orElse(xml));
    }

    /// Returns the volumes to which QEMU connects.
    List<Drive> drives() {
        return Stream.concat(disks().stream(), nvram().stream())
                .flatMap(it -> it.drive().stream())
                .toList();
    }

    /// Returns the file of UEFI variables; empty if the domain has none.
    Optional<String> nvramFile() {
        return nvram().filter(it -> it.drive().isEmpty())
                .map(it -> it.content("nvram").isEmpty() ? Domains.nvramFile(name()) : it.content("nvram"));
    }

    /// Returns the volume that receives the writes to this element; empty if they go to a file.
    Optional<Drive> drive() {
        String path = attribute("source", "path");
        if (path.contains(".vhost/")) {
            return Optional.of(new Drive(
                    path.substring(path.lastIndexOf('/') + 1),
                    Path.of(path.replaceFirst("\\.vhost/[^/]*$", ".sock")),
                    Time.UNLIMITED,
                    ErrorPolicy.REPORT,
                    ErrorPolicy.REPORT));
        }
        if (!attribute("source", "protocol").equals("nbd")) {
            return Optional.empty();
        }
        boolean isDisk = xml.startsWith("<disk");
        ErrorPolicy onWrite = policy("error_policy", isDisk ? ErrorPolicy.STOP_IF_FULL : ErrorPolicy.REPORT);
        return Optional.of(new Drive(
                attribute("source", "name"),
                Path.of(attribute("host", "socket")),
                Duration.ofSeconds(Long.parseLong("0" + attribute("reconnect", "delay"))),
                onWrite,
                policy("rerror_policy", onWrite == ErrorPolicy.STOP ? onWrite : ErrorPolicy.REPORT)));
    }

    private ErrorPolicy policy(String attribute, ErrorPolicy otherwise) {
        return switch (attribute("driver", attribute)) {
            case "stop" -> ErrorPolicy.STOP;
            case "report" -> ErrorPolicy.REPORT;
            default -> otherwise;
        };
    }

    /// Returns an attribute of the first element with a tag; empty if either is missing.
    String attribute(String tag, String name) {
        String start = startTag(tag);
        int at = start.indexOf(" " + name + "=");
        int from = at + name.length() + 3;
        return at < 0 ? "" : start.substring(from, start.indexOf(start.charAt(from - 1), from));
    }

    private String content(String tag) {
        int end = xml.indexOf("</" + tag + ">");
        return end < 0
                ? ""
                : xml.substring(xml.lastIndexOf('>', end) + 1, end)
                        .strip()
                        .replace("&lt;", "<")
                        .replace("&gt;", ">")
                        .replace("&amp;", "&");
    }

    private String startTag(String tag) {
        int from = xml.indexOf("<" + tag + " ");
        return from < 0 ? "" : xml.substring(from, xml.indexOf('>', from));
    }
}
