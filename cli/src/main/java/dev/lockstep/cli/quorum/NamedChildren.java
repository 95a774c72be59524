package dev.lockstep.cli.quorum;

import dev.lockstep.block.quorum.member.Admission;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.quorum.host.Child;
import dev.lockstep.cli.quorum.host.Layout;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.metrics.Queries;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import tools.jackson.databind.JsonNode;

/// The children of a named quorum, as a command on one of its hosts names and prepares them.
final class NamedChildren {
    /// The rules that reject a child with writes that the served disk lacks.
    private static final Set<String> DIVERGED =
            Set.of(Admission.DIVERGED.toString(), Admission.SECOND_WRITER.toString());

    /// The rules that reject a child as another disk.
    private static final Set<String> UNKNOWN = Set.of(Admission.FOREIGN.toString(), Admission.STRANGER.toString());

    private final ServerConfig config;
    private final Queries monitor;

    /// The changes that this host has made for each new child.
    private final Map<String, HostSetup> prepared = new HashMap<>();

    NamedChildren(ServerConfig config, Queries monitor) {
        this.config = config;
        this.monitor = monitor;
    }

    /// Returns whether the quorum is being served, has no split brain, and has not rejected a child.
    boolean isServedWith(String given) throws IOException, InterruptedException {
        try {
            JsonNode status = status();
            for (JsonNode child : status.path("children")) {
                String rule = child.path("admission").asString("");
                boolean isGiven = child.path("filename").asString().equals(label(given, status));
                if (DIVERGED.contains(rule) || (isGiven && UNKNOWN.contains(rule))) {
                    return false;
                }
            }
            return true;
        } catch (QmpException _) {
            return false;
        }
    }

    private JsonNode status() throws IOException, InterruptedException {
        return monitor.execute("quorum-status", Json.object()).path(0);
    }

    private String host() {
        return Objects.requireNonNullElse(config.get("--node"), "");
    }

    Child parse(String given) {
        return UsageError.checked(() -> Child.parse(given, host()));
    }

    /// Returns the name that a status has for a child, which omits the host if there is only one.
    String label(String given, JsonNode status) {
        Child child = parse(given);
        JsonNode hosts = status.path("hosts");
        return hosts.size() == 1 && child.isOn(hosts.path(0).asString()) ? child.location() : child.toString();
    }

    /// Makes a new child available to the server. If it is on this host, a missing image is created. If its host is
    /// not running, this fails with the steps that make it join.
    ///
    /// @param size of the quorum, in bytes
    void prepare(String given, long size) throws IOException, InterruptedException {
        Child child = parse(given);
        ServiceFiles files =
                new ServiceFiles(config.file().toAbsolutePath().resolve("..").normalize(), name());
        if (child.isOn(host())) {
            String key = config.get(KeyFileOption.NAME);
            if (key != null) {
                KeyFileOption.requireApart(Path.of(key), List.of(Path.of(child.location())));
            }
            HostSetup setup = new HostSetup(files);
            prepared.put(given, setup);
            setup.createIfMissing(Path.of(child.location()), size);
            if (setup.grant(List.of(Path.of(child.location())))) {
                throw new IOException(
                        "cannot add %s yet: systemd has protected its directory from the service. Run `systemctl restart lockstep@%s`, and then repeat this command"
                                .formatted(child.location(), name()));
            }
        }
        JsonNode reply = monitor.execute("quorum-expect-child", Json.object().put("child", child.toString()));
        if (reply.path("responds").asBoolean()) {
            return;
        }
        Layout layout = Layout.parse(reply.path("layout").asString());
        String failure = "cannot add %s: %s does not respond".formatted(child, child.host());
        if (layout.members().children().stream().anyMatch(it -> it.isOn(child.host()))) {
            failure += ". Start the quorum there, or if that host has been installed again, let it join";
        }
        Invitation invitation = Invitation.to(config, size, layout);
        invitation.write(files);
        System.out.println(invitation.steps(files, List.of(child.host())));
        throw new IOException(failure + ". Follow the steps above, and then repeat this command");
    }

    private String name() {
        return Objects.requireNonNullElse(config.get("--name"), "");
    }

    /// Undoes the changes for an image that has not become a child. If that is unknown, they stay.
    void close() throws IOException {
        for (Map.Entry<String, HostSetup> each : prepared.entrySet()) {
            try {
                JsonNode status = status();
                if (!status.findValuesAsString("filename").contains(label(each.getKey(), status))) {
                    each.getValue().close();
                }
            } catch (QmpException | InterruptedException _) {
                // The server has stopped, and may continue the copy at its next start.
            }
        }
    }
}
