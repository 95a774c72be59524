package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.Xml;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Caches the [dry runs][Libvirt#dryRun] of one host. One thread at a time uses it.
///
/// A new definition is tried at once. The others take turns, so the cost does not grow with the number of guests:
/// one rejected definition in each update, and one accepted definition a minute. If an outcome changes, the host has
/// changed, and all are tried again.
public final class DryRuns {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");
    private static final Duration ACCEPTED_INTERVAL = Duration.ofMinutes(1);

    /// Keeps the report of a host with many guests below etcd's limit for a request.
    private static final int ERROR_CHARS_MAX = 400;

    /// The errors of `virsh` that concern its connection to libvirt, and not the definition.
    private static final Pattern DISCONNECTED =
            Pattern.compile("connect to the hypervisor|Disconnected from|End of file|Cannot recv|Cannot write data");

    private final Libvirt libvirt;

    /// The error of each definition, which is empty if it was accepted. The oldest result is the first.
    private final Map<Definition, String> errors = new LinkedHashMap<>();

    private long acceptedNanos = Time.nanos();

    public DryRuns(Libvirt libvirt) {
        this.libvirt = libvirt;
    }

    /// Returns libvirt's error for each definition that it rejects, by the guest's name.
    public Map<String, String> update(List<Definition> definitions) {
        errors.keySet().retainAll(new HashSet<>(definitions));
        boolean changed = repeatOldest(false);
        if (Time.since(acceptedNanos).compareTo(ACCEPTED_INTERVAL) >= 0) {
            acceptedNanos = Time.nanos();
            changed |= repeatOldest(true);
        }
        Map<String, String> rejections = new TreeMap<>();
        for (Definition definition : definitions) {
            String known = errors.get(definition);
            String error = changed || known == null ? run(definition) : known;
            if (!error.isEmpty()) {
                rejections.put(definition.name(), error);
            }
        }
        return rejections;
    }

    /// Repeats the oldest dry run that had an outcome, and returns whether the outcome has changed.
    private boolean repeatOldest(boolean accepted) {
        return errors.entrySet().stream()
                .filter(it -> it.getValue().isEmpty() == accepted)
                .findFirst()
                .map(it -> run(it.getKey()).isEmpty() != accepted)
                .orElse(false);
    }

    /// A dry run without a result changes nothing, because a false obstacle would prevent a failover.
    private String run(Definition definition) {
        String error = errors.getOrDefault(definition, "");
        try {
            error = rejection(libvirt, prepare(definition.xml()));
            error = error.length() > ERROR_CHARS_MAX ? error.substring(0, ERROR_CHARS_MAX) + "..." : error;
        } catch (IOException e) {
            LOG.info("cannot check whether this host can start {}: {}", definition.name(), e.getMessage());
        }
        errors.remove(definition);
        errors.put(definition, error);
        return error;
    }

    /// Returns why a host would not start a definition; empty if it would.
    ///
    /// @throws IOException if libvirt gives no result
    public static String rejection(Libvirt libvirt, String xml) throws IOException {
        Xml domain = Xml.parse(xml);
        String namesake = libvirt.domains().get(domain.child("name").content());
        if (namesake != null && !namesake.equals(domain.child("uuid").content())) {
            return "another domain has its name; rename or undefine that one";
        }
        String output = libvirt.dryRun(xml);
        String error = output.lines()
                .map(it -> it.replaceFirst("^error: ", ""))
                .filter(it -> !it.isEmpty())
                .collect(Collectors.joining(" "));
        if (!output.isEmpty()
                && (!output.startsWith("error:") || DISCONNECTED.matcher(output).find())) {
            throw new IOException(error);
        }
        return error;
    }

    /// Returns a definition whose dry run has no side effect, and fails only if its start would.
    static String prepare(String xml) throws IOException {
        Xml domain = Xml.parse(xml);
        // libvirt would create a tap device for each interface, and run its script.
        domain.remove("devices/interface", "devices/hostdev/teaming");
        // A dry run does not look up a USB device, and would open other devices that a running instance may hold.
        domain.all("devices/hostdev").stream()
                .filter(it -> !it.get("type").equals("pci"))
                .forEach(Xml::detach);
        domain.all("devices/tpm").stream()
                .filter(it -> it.get("backend", "type").equals("passthrough"))
                .forEach(Xml::detach);
        // A full check needs a running QEMU. For a partial one, libvirt compares the CPU with the hypervisor's.
        domain.first("cpu").filter(it -> it.get("check").equals("full")).ifPresent(it -> it.set("check", "partial"));
        return domain.text();
    }
}
