package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/// Finds the guests that cannot leave their host, and restarts one elsewhere on request. Thread-safe.
public record Evacuation(GuestCatalog catalog) {
    public record Source(@Argument("The host's name.") String host) {}

    public record Relocate(@Argument(GuestCalls.NAME) String name) {}

    /// A guest that cannot leave its host.
    ///
    /// @param cause the reason, with its remedy if one is known
    /// @param restartable whether only the migration fails, so that another host could start the guest
    public record Stuck(String guest, String cause, boolean restartable) {}

    public static final Call<Source, Stuck[]> STUCK = Call.command(
            "x-host-guest-stuck-list",
            "Returns the guests of a host that no other host can take, or whose migration to each has failed.",
            Source.class,
            Stuck[].class);

    public static final Call<Relocate, Nothing> RELOCATE = Call.command(
            "x-host-guest-relocate",
            "Requests that a guest of a drained host shuts down and starts elsewhere, unless it is migrating.",
            Relocate.class,
            Nothing.class);

    public List<Command<?>> commands() {
        return List.of(STUCK.serve(it -> listStuck(it.host())), RELOCATE.perform(it -> relocate(it.name())));
    }

    private Stuck[] listStuck(String host) {
        ClusterView view = catalog.store().view();
        return catalog.guests(view).stream()
                .filter(it -> view.isCurrent() && it.host().equals(host) && it.request() == Guest.Request.RUNNING)
                .filter(it -> it.phase() == Phase.RUNNING || it.phase() == Phase.STARTING)
                .flatMap(it -> findStuck(view, it, _ -> true).stream())
                .toArray(Stuck[]::new);
    }

    /// Returns why a guest cannot leave its host; empty while another host is left to try.
    ///
    /// @param staying whether a host keeps running
    public static Optional<Stuck> findStuck(ClusterView view, Guest guest, Predicate<String> staying) {
        GuestRules.Hosts hosts = GuestCatalog.hosts(view, guest.host());
        List<String> others = view.catalog()
                .presentNames(it -> !it.equals(guest.host()) && hosts.takesGuests(it) && staying.test(it));
        Map<String, String> excluded = Obstacles.of(view, guest).hosts();
        List<String> fit =
                others.stream().filter(it -> !excluded.containsKey(it)).toList();
        if (fit.isEmpty()) {
            String cause = others.isEmpty()
                    ? "no other host is online and not drained; start or resume one"
                    : others.stream().map(excluded::get).distinct().collect(Collectors.joining("; "));
            return Optional.of(new Stuck(guest.name(), cause, false));
        }
        if (guest.phase() != Phase.RUNNING || !guest.failed().containsAll(fit)) {
            return Optional.empty();
        }
        LocalState state = LocalState.of(view, guest.name());
        String blockers = IntStream.range(0, state.notes().size())
                .filter(it -> state.remedy(it) == Action.PREPARE_MIGRATION)
                .mapToObj(it -> "; " + state.notes().get(it))
                .collect(Collectors.joining());
        return Optional.of(new Stuck(guest.name(), guest.error() + blockers, true));
    }

    private void relocate(String name) throws IOException, InterruptedException {
        catalog.change(name, (guest, view) -> {
            boolean applies = guest.phase() == Phase.RUNNING
                    && guest.request() == Guest.Request.RUNNING
                    && guest.condition() != Condition.WRITES_LOST
                    && GuestCatalog.hosts(view, "").drained().contains(guest.host())
                    && findStuck(view, guest, _ -> true).map(Stuck::restartable).orElse(true);
            return applies ? guest.migrationRequested("").in(Condition.RELOCATING) : guest;
        });
    }

    /// Forgets the failed migrations of a host's guests, so that each destination is tried again without a delay.
    public void forgetFailures(String host) throws IOException, InterruptedException {
        Predicate<Guest> hasFailed = it -> it.host().equals(host)
                && it.phase() == Phase.RUNNING
                && !it.failed().isEmpty();
        for (Guest guest : catalog.guests(catalog.store().view())) {
            if (hasFailed.test(guest)) {
                catalog.change(
                        guest.name(), (it, _) -> hasFailed.test(it) ? it.migrationRequested(it.destination()) : it);
            }
        }
    }
}
