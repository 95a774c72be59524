package dev.lockstep.cli.status;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.mount.Programs;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The state of a unit of systemd.
///
/// @param properties as `systemctl show` prints them
record Unit(Map<String, String> properties) {
    private static final String PROPERTIES =
            "Id,ActiveState,Result,Job,NRestarts,LastTriggerUSec,InactiveExitTimestamp,Type,Where";

    /// The service manager of the configured services.
    @FunctionalInterface
    interface Manager {
        /// For services that systemd does not run.
        Manager NONE = _ -> List.of();

        /// Returns the units that some arguments of `systemctl show` select.
        List<Unit> show(String... selection) throws IOException, InterruptedException;

        default Optional<Unit> find(String name) throws IOException, InterruptedException {
            return show(name).stream().findFirst();
        }
    }

    /// Asks systemd.
    static List<Unit> show(String... selection) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of("systemctl", "show", "--timestamp=unix", "-p", PROPERTIES));
        command.addAll(List.of(selection));
        List<Unit> units = new ArrayList<>();
        for (String block : Programs.run(command.toArray(String[]::new)).split("\n\n", -1)) {
            Map<String, String> properties = new HashMap<>();
            block.lines().map(line -> line.split("=", 2)).forEach(it -> properties.put(it[0], it[it.length - 1]));
            if (properties.containsKey("Id")) {
                units.add(new Unit(properties));
            }
        }
        return units;
    }

    String get(String property) {
        return properties.getOrDefault(property, "");
    }

    String state() {
        return get("ActiveState");
    }

    boolean isActive() {
        return state().equals("active");
    }

    boolean hasFailed() {
        return !get("Result").equals("success");
    }

    /// Whether it is starting or stopping, or waits to start. A restart after a crash does not count.
    boolean isChanging() {
        boolean hasJob = !get("Job").isEmpty() || state().equals("deactivating");
        return hasJob && get("NRestarts").equals("0");
    }

    /// Returns the time in a property, if it is set.
    Optional<Instant> time(String property) {
        String value = get(property);
        return value.matches("@\\d+")
                ? Optional.of(Instant.ofEpochSecond(Long.parseLong(value.substring(1))))
                : Optional.empty();
    }

    /// Returns the advice for a unit that has failed.
    String remedy() {
        return "see `journalctl -u %1$s`, and then run `systemctl restart %1$s`".formatted(word());
    }

    /// Returns its name as a word of an advised command.
    String word() {
        return ShellWords.quoted(get("Id"));
    }
}
