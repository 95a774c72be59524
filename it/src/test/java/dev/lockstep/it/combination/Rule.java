package dev.lockstep.it.combination;

import dev.lockstep.block.open.Formats;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/// Values that cannot occur together. A command that fails in any other case fails the test.
///
/// @param message a pattern for the product's refusal, or empty if a user cannot even express the combination
/// @param terms the rule applies if each of these dimensions has one of its listed values
record Rule(String reason, String message, Map<Dimension, Set<String>> terms) {
    private static final String LAYERED =
            Formats.names().stream().filter(Formats::isLayered).collect(Collectors.joining("|"));
    private static final String APPENDING = "qcow|qed|vmdk";
    private static final String VHDX_SPACE = "The test's devices are too small for most VHDX images.";
    private static final String ADDS_OVERLAY = "operation=snapshot|stream|commit.*";

    static final List<Rule> ALL = List.of(
            impossible(
                    "Only a replicated disk has checkpoints and failovers.",
                    "operation=checkpoint|failover stack!=colo|pair.*|agent"),
            impossible("A pair in sync mode has no checkpoints.", "operation=checkpoint stack=pair-sync"),
            impossible(
                    "The graph of a replicated disk is fixed.",
                    "operation=snapshot|stream|commit.*|mirror.* stack=colo|pair.*|agent"),
            impossible("The disk commands are tested on plain images.", "operation=disk.* stack!=plain"),
            impossible(
                    "A disk's snapshot is a qcow2 or QED image.",
                    "operation=disk-(snapshot|merge|pull) second!=qcow2|qed"),
            impossible("An overlay image always has a backing image.", "operation=disk-move second=overlay"),
            impossible("A move takes the secret from the disk.", "operation=disk-move second=luks format!=luks"),
            impossible("Without flushes, nothing survives a kill.", "operation=disk.* cache=unsafe"),
            impossible("The agent has no jobs.", "operation=backup.* stack=agent"),
            impossible("A slice and a COLO secondary have a fixed size.", "operation=resize stack=slice|colo"),
            impossible(
                    "Only the daemon has write-through exports.", "cache=writethrough|directsync stack=pair.*|agent"),
            impossible("The pair and the agent take no secrets.", "format=luks stack=pair.*|agent"),
            impossible("The pair and the agent take no secrets.", "backing=luks stack=pair.*|agent"),
            impossible("The pair takes no secrets.", "second=luks stack=pair.*"),
            impossible("Without flushes, nothing is durable.", "cache=unsafe ending=power-cut|failed-flush"),
            impossible(
                    "A full thin volume fails its write-back, and without flushes nothing is durable.",
                    "cache=unsafe ending=full-disk storage=used-device"),
            impossible("There is no backing image.", "size=short-backing backing=none"),
            impossible(
                    "A commit would resize the base, whose format has a fixed size.",
                    "size=short-backing operation=commit.* backing!=raw|qcow2|qed|luks"),
            impossible(
                    "A commit would resize the base, whose storage cannot grow.",
                    "size=short-backing operation=commit.* backing=raw|luks storage=used-device|nbd"),
            impossible("An overlay image always has a backing image.", "format=overlay backing=none"),
            impossible("The format has no backing image.", "backing!=none format!=" + LAYERED),
            impossible("The format has no backing image.", ADDS_OVERLAY + " second!=" + LAYERED),
            impossible(VHDX_SPACE, "storage=used-device|nbd format=vhdx"),
            impossible(VHDX_SPACE, "storage=used-device|nbd backing=vhdx"),
            impossible(VHDX_SPACE, "storage=used-device|nbd second=vhdx"),
            refused(
                    "The format allocates at the end of its file.",
                    "storage=used-device|nbd format=" + APPENDING,
                    "grow|resize|extend"),
            refused(
                    "The format allocates at the end of its file.",
                    "storage=used-device|nbd backing=" + APPENDING,
                    "grow|resize|extend"),
            refused(
                    "The format allocates at the end of its file.",
                    "storage=used-device|nbd second=" + APPENDING,
                    "grow|resize|extend|No space left"),
            refused(
                    "The map of an overlay is a file.",
                    "storage=used-device|nbd format=overlay stack=quorum-below",
                    "grow|resize|extend|cannot shrink"),
            refused(
                    "The format cannot change its backing file, as in QEMU.",
                    "operation=stream|commit-intermediate second=qcow|vmdk",
                    "backing"),
            refused(
                    "Unmapping needs discard, as in QEMU.",
                    "detect-zeroes=unmap discard=default stack!=pair.*|agent",
                    "detect-zeroes"),
            refused("The parent of a VMDK image is a VMDK image.", "format=vmdk backing!=none|vmdk", "(?i)vmdk"),
            refused(
                    "The parent of a VMDK image is a VMDK image.",
                    ADDS_OVERLAY + " second=vmdk format!=vmdk",
                    "(?i)vmdk"),
            refused(
                    "The parent of a VMDK image is a VMDK image.",
                    ADDS_OVERLAY + " second=vmdk stack=slice|quorum-above",
                    "(?i)vmdk"),
            refused(
                    "The format has a fixed size, as in QEMU.",
                    "operation=resize format!=raw|qcow2|qed|luks",
                    "resiz|grow"),
            refused(
                    "The format has a fixed size, as in QEMU.",
                    "operation=resize stack=quorum-above|pair.* second!=raw|qcow2|qed|luks",
                    "resiz|grow"),
            refused(
                    "The storage cannot grow.",
                    "operation=resize storage=used-device|nbd format=raw|luks",
                    "resiz|grow"),
            refused(
                    "The storage cannot grow.",
                    "operation=resize storage=used-device|nbd stack=quorum-above|pair.* second=raw|luks",
                    "resiz|grow"));

    static boolean allows(Case chosen) {
        return ALL.stream().noneMatch(it -> it.appliesTo(chosen));
    }

    boolean appliesTo(Case chosen) {
        for (Dimension dimension : terms.keySet()) {
            if (!terms.get(dimension).contains(chosen.get(dimension))) {
                return false;
            }
        }
        return true;
    }

    /// Returns whether the rule applies to some completion of a partial case.
    boolean mayApplyTo(Case partial) {
        return terms.keySet().stream()
                .allMatch(it -> partial.get(it).isEmpty() || terms.get(it).contains(partial.get(it)));
    }

    boolean isRefusal() {
        return !message.isEmpty();
    }

    private static Rule impossible(String reason, String condition) {
        return refused(reason, condition, "");
    }

    /// Parses a condition, whose terms are `dimension=PATTERN` or `dimension!=PATTERN`.
    private static Rule refused(String reason, String condition, String message) {
        Map<Dimension, Set<String>> terms = new EnumMap<>(Dimension.class);
        for (String term : condition.split(" ", -1)) {
            String[] parts = term.split("!?=", 2);
            Dimension dimension = Dimension.constant(Dimension.class, parts[0]);
            terms.put(
                    dimension,
                    dimension.choices().stream()
                            .filter(it -> it.matches(parts[1]) != term.contains("!="))
                            .collect(Collectors.toSet()));
        }
        return new Rule(reason, message, terms);
    }
}
