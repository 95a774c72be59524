package dev.lockstep.cli.quorum.host;

import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// The rules that decide whether a host opens its quorum. The first one that applies wins, and `docs/design/quorum.md`
/// has them as a table.
enum RoleRule {
    OTHER_SERVER(false, it -> !it.isServer() && it.request == Request.START),
    /// Any child of a new quorum may be the one with the data.
    FIRST_START(false, it -> it.layout.term() == 0 && !it.missingHosts().isEmpty()),
    TOO_FEW(false, it -> !it.reachThreshold(it::isAvailable)),
    /// The server has closed the quorum for this host.
    HANDOVER(true, it -> it.request == Request.HANDED_OVER),
    /// The hosts that respond admit one server, and the other children are too few for a second one.
    NO_RIVAL(true, it -> it.missingHosts().isEmpty() || !it.reachThreshold(it::mayServeRival)),
    /// A rival would have lacked writes, so only [#FORCED] can have started it.
    WAS_ALONE(true, it -> it.isServer() && !it.reachThreshold(child -> it.mayServeRival(child) && it.isCurrent(child))),
    /// The server has not written since, because it does not start without the children that this host reaches.
    STOPPED_CLEANLY(true, it -> !it.isServer() && !it.layout.service().inUse() && it.reachThreshold(it::blocksServer)),
    FORCED(true, it -> it.request == Request.FORCE),
    UNCONFIRMED(false, _ -> true);

    /// Why a host considers opening the quorum.
    enum Request {
        START,
        TAKEOVER,
        HANDED_OVER,
        FORCE
    }

    /// What a host knows.
    ///
    /// @param layout the newest one of the hosts that respond
    /// @param responding those hosts, and this one
    record Evidence(Layout layout, String host, Set<String> responding, Request request) {
        private boolean isServer() {
            return layout.server().equals(host);
        }

        private boolean reachThreshold(Predicate<Child> counts) {
            return layout.members().children().stream().filter(counts).count()
                    >= layout.members().threshold();
        }

        private boolean isAvailable(Child child) {
            return child.host().isEmpty() || responding.contains(child.host());
        }

        /// The export of another server may admit any host.
        private boolean mayServeRival(Child child) {
            return !responding.contains(child.host());
        }

        private boolean isCurrent(Child child) {
            return !layout.members().lagging().contains(child);
        }

        private boolean blocksServer(Child child) {
            return isAvailable(child) && isCurrent(child);
        }

        private List<String> missingHosts() {
            return Stream.concat(layout.members().children().stream().map(Child::host), Stream.of(layout.server()))
                    .filter(it -> !it.isEmpty() && !responding.contains(it))
                    .distinct()
                    .toList();
        }
    }

    final boolean opens;

    @SuppressWarnings("ImmutableEnumChecker") // The lambdas have no state.
    private final Predicate<Evidence> applies;

    RoleRule(boolean opens, Predicate<Evidence> applies) {
        this.opens = opens;
        this.applies = applies;
    }

    static RoleRule of(Evidence evidence) {
        return Stream.of(values())
                .filter(it -> it.applies.test(evidence))
                .findFirst()
                .orElseThrow();
    }

    /// Returns the cause and the remedy of a rule that does not open the quorum.
    String objection(Evidence evidence, String quorum) {
        String missing = String.join(", ", evidence.missingHosts());
        String text = switch (this) {
            case FIRST_START -> "a new quorum needs all of its hosts. Start it on " + missing;
            case TOO_FEW -> "too few children are within reach. Start the quorum on " + missing;
            case UNCONFIRMED ->
                ("%1$s may be serving it, or have newer writes. Start the quorum there. If %1$s is down, `lockstep quorum"
                                + " takeover %2$s --force` on %3$s continues without the writes that only %1$s has")
                        .formatted(missing, quorum, evidence.host);
            default -> evidence.layout.server() + " is its server";
        };
        return "%s (rule %s)".formatted(text, this);
    }

    /// Returns the name that the status and the log show.
    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
