package dev.lockstep.colo.machine;

import java.util.Optional;

/// What an operator can do about a side as it is, a sentence each. Functions only.
public final class Advice {
    private static final String COPY_ANEW =
            "`lockstep colo resync` at the primary, or starting it with --sync full, copies its disk"
                    + " over this one";

    private Advice() {}

    /// What helps; nothing if all is well, or if the error says it.
    public static Optional<String> of(Node node) {
        return Optional.of(
                        node.settings().rejoins()
                                ? ofSettled(node)
                                : node.role() == Role.PRIMARY ? ofPrimary(node) : ofSecondary(node))
                .filter(advice -> !advice.isEmpty());
    }

    /// Of a side that finds its peer again by itself.
    private static String ofSettled(Node node) {
        return switch (node.state()) {
            case WAITING ->
                node.record().isEmpty()
                        ? "`lockstep colo failover --to latest --force` has this side lead, if its"
                                + " disk is the one that counts"
                        : IF_GONE;
            case DEGRADED -> {
                if (node.role() == Role.SECONDARY) {
                    yield IF_GONE;
                }
                if (node.holdsWrites()) {
                    yield "it goes on when its peer" + (node.settings().waitsForPeer() ? "" : " or the arbiter")
                            + " is back; " + HELD;
                }
                yield node.knowsDisk() ? "" : UNKNOWN_DISK + "; `lockstep colo resync` does that";
            }
            case FAILED -> FAILED;
            case INCONSISTENT -> node.hasCheckpoint() ? OLDER : "";
            case RUNNING, SYNCING, FAILING_OVER, STALE -> "";
        };
    }

    private static String ofPrimary(Node node) {
        return switch (node.state()) {
            case RUNNING ->
                node.buffers().isPresent() && node.buffers().get().filling()
                        ? "`lockstep colo checkpoint` empties the secondary's buffers"
                        : "";
            case DEGRADED -> {
                if (node.telling().isPresent() && node.telling().get().refused()) {
                    yield "";
                }
                yield node.holdsWrites()
                        ? "`lockstep colo resync` gives it a secondary again; the monitor's"
                                + " x-colo-lost-heartbeat lets it go on without"
                        : "`lockstep colo resync` gives it a secondary again";
            }
            case FAILED -> FAILED;
            case WAITING, SYNCING, FAILING_OVER, STALE, INCONSISTENT -> "";
        };
    }

    private static String ofSecondary(Node node) {
        return switch (node.state()) {
            case WAITING -> waiting(node.record());
            case DEGRADED ->
                node.hasCheckpoint()
                        ? "if its primary is gone for good, `lockstep colo failover` has this"
                                + " side serve on; if not, "
                                + COPY_ANEW
                        : COPY_ANEW;
            case INCONSISTENT -> node.hasCheckpoint() ? COPY_ANEW + "; " + OLDER : COPY_ANEW;
            case STALE -> COPY_ANEW;
            case FAILED -> FAILED;
            case RUNNING, SYNCING, FAILING_OVER -> "";
        };
    }

    /// A host that was promoted and then given a secondary finds itself here when it is started
    /// with the command that it had before.
    private static String waiting(Optional<DurableRecord> record) {
        if (record.isEmpty()) {
            return "start its primary with `lockstep colo primary`";
        }
        return record.get().role() == Role.PRIMARY ? LED : FOLLOWED;
    }

    /// Why a side that takes its peer on again by itself does not.
    static final String UNKNOWN_DISK =
            "this disk is copied by order only, as nothing proves that it is the one its record is"
                    + " about: it was replaced or restored, or is a device without a serial number";

    private static final String HELD = "if the peer is off for good, `lockstep"
            + " ctl --monitor MONITOR x-colo-lost-heartbeat` has it go on alone";

    private static final String IF_GONE =
            "it goes on when its peer is back; if that is gone for good, `lockstep colo failover` has"
                    + " this side serve";

    private static final String OLDER =
            "if its primary is gone for good, `lockstep colo failover --force` has this side serve"
                    + " what it held before the copy began";

    private static final String FAILED = "mend what the error names, and start this side again";

    /// What a secondary is told whose disk was a primary's.
    static final String LED = "this disk was its pair's primary when it was last served, and as a secondary it waits"
            + " for another one; if there is none, nobody serves: stop this side, and"
            + " `lockstep colo primary` with its disk serves on";

    private static final String FOLLOWED =
            "start its primary with `lockstep colo primary`; if that is gone for good, `lockstep"
                    + " colo failover` has this side serve";
}
