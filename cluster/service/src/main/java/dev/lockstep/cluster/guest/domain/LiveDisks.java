package dev.lockstep.cluster.guest.domain;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.colo.volume.FailureHold;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// What follows from the storage settings of a running instance, most of which libvirt changes only at a start.
public final class LiveDisks {
    private LiveDisks() {}

    /// Returns the file of UEFI variables that an instance's XML names instead of their volume; empty if there is none.
    public static String nvramFile(DomainXml next, DomainXml live) {
        return next.nvram()
                .flatMap(DomainDisk::volume)
                .flatMap(_ -> live.nvram())
                .map(DomainDisk::path)
                .orElse("");
    }

    /// Returns for each volume of a guest which failures must not reach QEMU.
    public static Map<String, FailureHold.Scope> holdScopes(DomainXml next, DomainXml live) {
        Map<String, FailureHold.Scope> scopes = new HashMap<>();
        next.volumes().forEach(it -> scopes.put(it, FailureHold.Scope.NONE));
        // The instance may have been switched to the volume of the next start's UEFI variables.
        Stream.concat(live.writableDisks().stream(), Stream.concat(next.nvram().stream(), live.nvram().stream()))
                .forEach(disk -> disk.volumes().forEach(it -> scopes.put(it, disk.holdScope())));
        return scopes;
    }

    /// Returns the messages for the status, each with its remedy.
    public static Map<String, Action> notes(DomainXml next, DomainXml live) {
        Map<String, Action> notes = new LinkedHashMap<>();
        String exposed = targets(live, DomainDisk::failsInOutage);
        if (!exposed.isEmpty()) {
            notes.put(
                    ("it gets I/O errors on %s if its host's service is down, because it runs without error_policy='stop';"
                                    + " run `lockstep guest stop` and `lockstep guest start`")
                            .formatted(exposed),
                    Action.RESTART_GUEST);
        }
        String changed = targets(
                live,
                disk -> !disk.failsInOutage()
                        && next.disk(disk.target())
                                .filter(it -> !it.connection().equals(disk.connection()))
                                .isPresent());
        if (!changed.isEmpty()) {
            notes.put("at its next stop and start, the new settings of %s take effect".formatted(changed), Action.NONE);
        }
        return notes;
    }

    private static String targets(DomainXml live, Predicate<DomainDisk> condition) {
        return live.writableDisks().stream()
                .filter(it -> it.volume().isPresent() && condition.test(it))
                .map(DomainDisk::target)
                .collect(Collectors.joining(", "));
    }
}
