package dev.lockstep.cluster.event;

import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// Records the commands that change the cluster.
public final class CommandEvents {
    /// The commands that are internal, change nothing, or are repeated until their work is complete.
    private static final Pattern UNRECORDED = Pattern.compile("(x|query)-.*|.*-(status|list)"
            + "|cluster-(events|etcd-members|rotate-key)|volume-copies|guest-(describe|import-check|resize)");

    /// The arguments that are shown with their values. Any other could be a secret, or long.
    private static final Set<String> SHOWN = Set.of("""
        abandon apartFrom bandwidth count discardLocal force from full guest hosts interval iops keep keepDaily keepHourly keepLast
        keepMonthly keepWeekly kind prefer quiesce rebalance rebalanceAfter rebuildRate repair replace replaceAfter
        replicas restartAfter scrubInterval scrubRate size snapshots space start startDelay startOrder to volume
        zeroLost cancel drive driveClass host path""".split("\\s"));

    /// The most volumes that one event names.
    private static final int NAMES_MAX = 64;

    private CommandEvents() {}

    /// Returns a command that records an event when it ends, with the time of its start.
    ///
    /// @param host the host that runs it
    public static <A extends Record> Command<A> recorded(Command<A> command, String host, Consumer<ClusterEvent> log) {
        if (UNRECORDED.matcher(command.name()).matches()) {
            return command;
        }
        return new Command<>(command.name(), command.summary(), command.arguments(), (arguments, caller) -> {
            JsonNode given = RecordJson.tree(arguments);
            if (isUnrecordedCall(command.name(), given)) {
                return command.handler().run(arguments, caller);
            }
            ClusterEvent event = describe(command.name(), given).onHost(host);

            try {
                JsonNode result = command.handler().run(arguments, caller);
                log.accept(event);
                return result;
            } catch (IOException | InterruptedException | RuntimeException e) {
                // The error may quote a backup's destination, which has keys.
                String cause = given.has("destination") || e.getMessage() == null ? "" : ": " + e.getMessage();
                log.accept(event.withMessage(event.message() + " failed" + cause));
                throw e;
            }
        });
    }

    /// Whether a call only reads, or continues a verification whose first call was recorded.
    private static boolean isUnrecordedCall(String command, JsonNode given) {
        return switch (command) {
            case "volume-verify" ->
                given.path("offset").asLong() > 0 || !given.path("repair").asBoolean();
            case "cluster-set" -> given.valueStream().allMatch(JsonNode::isNull);
            case "snapshot-limit" -> !given.hasNonNull("count") && !given.hasNonNull("space");
            default -> false;
        };
    }

    /// Returns an event with a message such as `volume resize vm1 size=1073741824`.
    private static ClusterEvent describe(String command, JsonNode given) {
        List<String> names = Stream.concat(
                        Stream.of(given.path("name")), given.path("names").valueStream())
                .filter(JsonNode::isString)
                .map(JsonNode::asString)
                .limit(NAMES_MAX)
                .toList();
        List<String> words =
                new ArrayList<>(List.of(command.replaceFirst("-", " ").replace("drive-", "drive ")));
        words.addAll(names);
        JsonNode target = given.has("schedule") ? given.path("schedule") : given;
        target.propertyStream()
                .filter(it -> SHOWN.contains(it.getKey()))
                .flatMap(it -> argument(it.getKey(), it.getValue()))
                .forEach(words::add);
        ClusterEvent event = ClusterEvent.of("command", String.join(" ", words));
        boolean ofGuest = command.startsWith("guest-") || given.path("guest").booleanValue(false);
        for (String name : names) {
            String subject = command.startsWith("snapshot-") ? name.replaceFirst("@[^@]*$", "") : name;
            event = command.startsWith("cluster-")
                    ? event.onHost(subject)
                    : ofGuest ? event.onGuest(subject) : event.onVolume(subject);
        }
        if (given.path("host").isString()) {
            event = event.onHost(given.path("host").asString());
        }
        if (target.path("volume").isString()) {
            event = event.onVolume(target.path("volume").asString());
        }
        return target.path("guest").isString()
                ? event.onGuest(target.path("guest").asString())
                : event;
    }

    private static Stream<String> argument(String component, JsonNode value) {
        String name = component.replaceAll("[A-Z]", "-$0").toLowerCase(Locale.ROOT);
        // For this setting, unlike for a flag, false is a change.
        if (value.isBoolean() && name.equals("rebalance")) {
            return Stream.of(name + (value.booleanValue() ? "=on" : "=off"));
        }
        if (value.isBoolean() || value.isNull()) {
            return value.asBoolean() ? Stream.of(name) : Stream.empty();
        }
        String text = value.isArray()
                ? value.valueStream().map(it -> it.asString("")).collect(Collectors.joining(","))
                : value.asString("");
        return Stream.of(name + "=" + text);
    }
}
