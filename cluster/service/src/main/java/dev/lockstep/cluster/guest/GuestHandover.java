package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import java.io.IOException;
import java.time.Duration;
import java.util.List;

/// Assigns a guest to the host that restores it, because only a guest's host may write to its volumes. The guest is
/// left stopped, and loses its saved memory and its host's copy of the firmware state, which would not match.
///
/// @param self the name of this host
public record GuestHandover(GuestCatalog catalog, String self) {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    public record Request(@Argument(GuestCalls.NAME) String name) {}

    public static final Call<Request, Nothing> TAKE = Call.command(
            "x-host-guest-take",
            "Assigns a stopped or lost guest to this host for a restore, and waits until its volumes enforce that.",
            Request.class,
            Nothing.class);

    public static final Call<Request, Nothing> RELEASE = Call.command(
            "x-host-guest-release",
            "Passes a stopped guest on to a host with libvirt, if its host has none or is a witness.",
            Request.class,
            Nothing.class);

    public List<Command<?>> commands() {
        return List.of(TAKE.perform(it -> take(it.name())), RELEASE.perform(it -> release(it.name())));
    }

    private void take(String name) throws IOException, InterruptedException {
        catalog.change(name, (guest, view) -> {
            if (GuestCatalog.managed(guest).phase() != Guest.Phase.OFF
                    && GuestStatus.state(guest, view) != GuestStatus.State.LOST) {
                throw new IOException(
                        "the guest %s is not stopped; run `lockstep guest stop` first".formatted(Names.quote(name)));
            }
            if (guest.deposed().contains(self)
                    || (guest.hasInstance() && guest.writers().contains(self))) {
                throw new IOException("an old instance of the guest %s may still run on %s; use another host"
                        .formatted(Names.quote(name), self));
            }
            return assign(guest, self, view);
        });
        ClusterView _ = catalog.store().update(view -> {
            Guest guest = catalog.require(view, name);
            return catalog.redefine(view, guest, guest.definition().withNewGeneration(), LocalState.NONE);
        });
        if (!catalog.store()
                .await(view -> catalog.guest(view, name).filter(Guest::isFenced).isPresent(), TIMEOUT)) {
            throw new IOException("a volume of the guest %s has no primary; see `lockstep cluster status`"
                    .formatted(Names.quote(name)));
        }
    }

    private void release(String name) throws IOException, InterruptedException {
        catalog.change(
                name,
                (guest, view) -> guest.phase() != Guest.Phase.OFF || runsGuests(view, guest.host())
                        ? guest
                        : view
                                .catalog()
                                .presentNames(it -> view.isOnline(it)
                                        && runsGuests(view, it)
                                        && !guest.deposed().contains(it))
                                .stream()
                                .findFirst()
                                .map(it -> assign(guest, it, view))
                                .orElse(guest));
    }

    private static Guest assign(Guest guest, String host, ClusterView view) {
        if (guest.host().equals(host)) {
            return guest.stopped();
        }
        Guest moved = guest.startingOn(host).stopped();
        // A host without libvirt would never confirm that it has discarded the domain.
        return guest.phase() == Guest.Phase.OFF && !hasLibvirt(view, guest.host())
                ? moved.discardedOn(guest.host())
                : moved;
    }

    static boolean runsGuests(ClusterView view, String host) {
        return hasLibvirt(view, host) && !view.catalog().isWitness(host);
    }

    public static boolean hasLibvirt(ClusterView view, String host) {
        return Readiness.of(view, host).map(Readiness::libvirt).orElse(true);
    }
}
