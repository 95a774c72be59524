package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.machine.pair.PairState;
import dev.lockstep.colo.machine.pair.Promotion;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

/// Checks that each table cell in `docs/design/stored-states.md` matches the code.
///
/// Review any difference, then run with `-Dlockstep.write=true` to accept it.
class StatesDocumentTest {
    private static final Path DOCUMENT = Path.of("..", "..", "docs", "design", "stored-states.md")
            .toAbsolutePath()
            .normalize();
    private static final Nonce NEXT = new Nonce(2, 2);
    private static final Nonce OTHER = new Nonce(3, 3);
    private static final Settings SETTINGS = TestSettings.fixedRole(Settings.Buffers.VOLATILE);

    /// The reasons for a refusal in the order of their first use. The tables refer to them by number.
    private final List<String> reasons = new ArrayList<>();

    @Test
    void the_document_agrees_with_the_code() throws IOException {
        String document = String.join(
                "\n\n",
                introduction(),
                starts(),
                joins(SyncMode.UNSPECIFIED),
                joins(SyncMode.FULL),
                failovers(),
                reasons(),
                states());
        if (Boolean.getBoolean("lockstep.write")) {
            Files.createDirectories(DOCUMENT.getParent());
            Files.writeString(DOCUMENT, document + "\n");
        }
        assertEquals(Files.readString(DOCUMENT), document + "\n");
    }

    private static String introduction() {
        return """
            # Stored states and their outcomes

            These tables show what `colo primary`, `colo secondary` and `colo failover` do for each state that a state file can hold. A number refers to a [reason](#reasons-for-a-refusal).
            [What a node does when it starts](../replication-concepts.md#what-a-node-does-when-it-starts) covers `colo node`, and the [glossary](../glossary.md#a-pair) explains the terms.

            | term | meaning |
            |---|---|
            | clean, unclean | whether the node was stopped cleanly |
            | paired, standalone | whether a primary was last replicating, or serving without its peer |
            | connects | the primary connects to its secondary; the alternative applies if that is unreachable |
            | a state alone, such as `waiting` | the node waits for a primary in that state |
            | buffers on disk | the checkpoint buffers of `--buffers DIR`. If the node does not find them at start-up, for example because `--buffers` has changed, the row "buffers in memory" applies |

            `StatesDocumentTest` generates this page from the state machine, and `StoredStateTest` checks
            the first four tables against running nodes.\
            """;
    }

    private String starts() {
        StringBuilder table = new StringBuilder("## Starting\n\n");
        table.append("| stored | `colo secondary` | with `--force` | `colo primary` |");
        table.append(" with `--force` |\n|---|---|---|---|---|");
        StoredStates.of(NEXT).forEach((name, record) -> {
            table.append("\n| ").append(name);
            for (Role role : List.of(Role.SECONDARY, Role.PRIMARY)) {
                for (boolean force : new boolean[] {false, true}) {
                    StartDecision decision = StartDecision.decide(StoredState.of(record), Optional.of(role), force);
                    table.append(" | ").append(cell(decision));
                }
            }
            table.append(" |");
        });
        return table.toString();
    }

    private String cell(StartDecision decision) {
        return switch (decision) {
            case StartDecision.Join(boolean alone) -> alone ? "connects, or serves without it" : "connects, or exits";
            case StartDecision.Follow(State state) -> "`" + state.label() + "`";
            case StartDecision.ServeOn(State state) -> "continues as the primary, `" + state.label() + "`";
            case StartDecision.Refuse(String reason) -> refused(reason);
        };
    }

    private String joins(SyncMode sync) {
        StringBuilder table = new StringBuilder();
        table.append(
                sync == SyncMode.FULL
                        ? "## Joining with `--sync full` and without `--force`\n\n"
                        : "## Joining without `--sync`\n\n");
        table.append("""
            Rows are the primary's stored state, and columns the secondary's. Both disks belong to the same pair.
            A standalone or promoted node has started its own generation.\
            """);
        if (sync == SyncMode.FULL) {
            table.append(" If either node has stored nothing, the secondary's disk must also be"
                    + " [blank or a copy](../replication-reference.md#which-disks-are-overwritten).");
        }
        table.append("\n\n| primary \\ secondary");
        Map<String, Optional<DurableRecord>> columns = StoredStates.of(OTHER);
        Map<String, Optional<DurableRecord>> rows = StoredStates.of(NEXT);
        columns.keySet().removeIf(name -> name.endsWith("on disk") || name.contains("standalone, unclean"));
        columns.keySet().forEach(name -> table.append(" | ").append(name));
        table.append(" |\n|---").append("|---".repeat(columns.size())).append('|');
        for (String name : List.of(
                "nothing",
                "primary, paired, clean",
                "primary, paired, unclean",
                "primary, standalone, clean",
                "secondary, clean",
                "promoted")) {
            Optional<DurableRecord> ours = rows.getOrDefault(name, Optional.empty());
            table.append("\n| ").append(name);
            columns.values()
                    .forEach(
                            theirs -> table.append(" | ").append(cell(JoinDecision.decide(ours, theirs, sync, false))));
            table.append(" |");
        }
        return table.toString();
    }

    private String cell(JoinDecision decision) {
        return switch (decision) {
            case JoinDecision.Resume resume -> "**resumes without a resync**";
            case JoinDecision.Trust trust -> "resumes";
            case JoinDecision.FullSync full -> "resynchronises";
            case JoinDecision.Refuse refuse -> refused(refuse.reason());
        };
    }

    private String failovers() {
        StringBuilder table = new StringBuilder("## Failing over a secondary after its restart\n\n");
        table.append("| stored | `--to checkpoint` | `--to latest` | `--to checkpoint --force` |");
        table.append(" `--to latest --force` |\n|---|---|---|---|---|");
        StoredStates.of(NEXT).forEach((name, record) -> {
            if (!(StartDecision.decide(StoredState.of(record), Optional.of(Role.SECONDARY), true)
                    instanceof StartDecision.Follow follow)) {
                return;
            }
            PairState node = (PairState) Machine.start(
                            follow,
                            SETTINGS,
                            StoredState.of(record),
                            SyncMode.UNSPECIFIED,
                            true,
                            NEXT,
                            new StepInput(0, NEXT),
                            /* downNanos= */ 0)
                    .node();
            table.append("\n| ").append(name);
            for (boolean force : new boolean[] {false, true}) {
                for (FailoverTo to : FailoverTo.values()) {
                    table.append(" | ")
                            .append(Promotion.refusal(node, new Order.Failover(to, force))
                                    .map(this::refused)
                                    .orElse("promotes the node"));
                }
            }
            table.append(" |");
        });
        return table.toString();
    }

    /// Returns the cell for a refusal, and records its reason without the remedy.
    private String refused(String message) {
        int end = message.indexOf(';');
        String reason = end < 0 ? message : message.substring(0, end);
        if (!reasons.contains(reason)) {
            reasons.add(reason);
        }
        return "refused (%d)".formatted(reasons.indexOf(reason) + 1);
    }

    private String reasons() {
        StringBuilder list = new StringBuilder("## Reasons for a refusal\n");
        reasons.forEach(reason -> list.append("\n%d. %s".formatted(reasons.indexOf(reason) + 1, reason)));
        return list.toString();
    }

    private static String states() {
        StringBuilder table = new StringBuilder("## States while running\n\n");
        table.append("| state | meaning: the node ... | may become |\n|---|---|---|");
        for (State state : State.values()) {
            table.append("\n| `").append(state.label()).append("` | ").append(state.sentence());
            table.append(" | ");
            for (State next : State.values()) {
                if (next != state && state.mayBecome(next)) {
                    table.append('`').append(next.label()).append("` ");
                }
            }
            table.append('|');
        }
        return table.toString();
    }
}
