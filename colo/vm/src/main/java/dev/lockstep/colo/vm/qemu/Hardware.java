package dev.lockstep.colo.vm.qemu;

import dev.lockstep.metrics.Queries;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The virtual hardware that a QEMU has made of its arguments. Equal arguments such as `-cpu host` or
/// `-accel kvm -accel tcg` can give different hardware on two hosts.
///
/// @param description the accelerator, the machine type, and the model and the features of the first CPU
public record Hardware(ObjectNode description) {
    private static final String ACCELERATOR = "accelerator";
    private static final String MACHINE = "machine";
    private static final String CPU = "cpu";
    private static final String FEATURES = "features";

    /// The properties that identify a CPU model. The others, such as the microcode revision, may differ.
    private static final List<String> MODEL =
            List.of("type", "vendor", "model-id", "family", "model", "stepping", "level", "xlevel", "phys-bits");

    private static final int FEATURES_NAMED_MAX = 8;

    /// Asks a QEMU whose guest has not run yet. A guest can switch features off.
    public static Hardware query(Queries qemu) throws IOException, InterruptedException {
        ObjectNode description = Json.object();
        description.set(
                ACCELERATOR, qemu.execute("query-accelerators", Json.object()).path("enabled"));
        description.set(MACHINE, qemu.execute("qom-get", Json.of(Map.of("path", "/machine", "property", "type"))));
        String cpu =
                qemu.execute("query-cpus-fast", Json.object()).at("/0/qom-path").asString();
        ObjectNode model = description.putObject(CPU);
        for (JsonNode property : qemu.execute("qom-list-get", Json.of(Map.of("paths", List.of(cpu))))
                .at("/0/properties")) {
            String name = property.path("name").asString();
            if (MODEL.contains(name)) {
                model.put(name, property.path("value").asString());
            } else if (property.path("value").booleanValue(false)) {
                description.withArray(FEATURES).add(name);
            }
        }
        return new Hardware(description);
    }

    /// Whether the accelerator is TCG.
    public boolean isEmulated() {
        return description.path(ACCELERATOR).asString().equals("tcg");
    }

    /// Rejects a primary whose guest cannot continue on this hardware.
    public void requireSame(JsonNode primary) throws Unsupported {
        requireEqual(
                primary, "/" + ACCELERATOR, "accelerator", "give both hosts access to /dev/kvm, or use -accel tcg");
        requireEqual(primary, "/" + MACHINE, "machine type", "pass -machine with a version that both hosts have");
        String remedy = "pass -cpu with a model that both hosts support";
        for (String property : MODEL) {
            requireEqual(primary, "/%s/%s".formatted(CPU, property), "CPU " + property, remedy);
        }
        Set<String> theirs = features(primary);
        Set<String> ours = features(description);
        if (!theirs.equals(ours)) {
            boolean missing = !ours.containsAll(theirs);
            throw new Unsupported("only the %s's CPU has the features %s; %s"
                    .formatted(
                            missing ? "primary" : "secondary",
                            missing ? difference(theirs, ours) : difference(ours, theirs),
                            remedy));
        }
    }

    private void requireEqual(JsonNode primary, String path, String what, String remedy) throws Unsupported {
        String theirs = primary.at(path).asString();
        String ours = description.at(path).asString();
        if (!theirs.equals(ours)) {
            throw new Unsupported("the %s is '%s' on the primary and '%s' on the secondary; %s"
                    .formatted(what, theirs, ours, remedy));
        }
    }

    private static Set<String> features(JsonNode hardware) {
        return hardware.path(FEATURES).valueStream().map(JsonNode::asString).collect(Collectors.toSet());
    }

    private static String difference(Set<String> all, Set<String> except) {
        List<String> names =
                all.stream().filter(name -> !except.contains(name)).sorted().toList();
        int more = names.size() - FEATURES_NAMED_MAX;
        return names.stream().limit(FEATURES_NAMED_MAX).collect(Collectors.joining(", "))
                + (more > 0 ? " and %d more".formatted(more) : "");
    }
}
