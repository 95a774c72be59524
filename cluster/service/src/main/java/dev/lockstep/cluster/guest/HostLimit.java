package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.domain.DomainNeeds;
import java.util.List;
import java.util.Optional;

/// The only hosts on which a guest may run, because of its [GuestPolicy], its [Passthrough] devices, or the
/// [unchecked][DomainNeeds#unchecked] parts of its definition.
///
/// @param note the cause and the remedy
record HostLimit(List<String> hosts, Note note) {
    /// Returns a guest's limit; empty if it may run on all hosts.
    static Optional<HostLimit> of(ClusterView view, Guest guest) {
        Advice set = Advice.to(Action.SET_GUEST_HOSTS).onGuest(guest.name());
        List<String> chosen = GuestPolicy.of(view, guest.name()).hosts();
        if (!chosen.isEmpty()) {
            List<String> names = chosen.stream()
                    .map(it -> view.isRemoved(it)
                            ? it + " (removed)"
                            : view.catalog().isWitness(it) ? it + " (witness)" : it)
                    .toList();
            return Optional.of(new HostLimit(
                    chosen,
                    set.note("it may run only on %s. To change that, run %s"
                            .formatted(String.join(", ", names), set.command()))));
        }
        List<String> devices = Passthrough.devices(guest);
        Advice edit = Advice.to(Action.EDIT_DOMAIN).onGuest(guest.name()).onHost(guest.host());
        if (devices.isEmpty()) {
            return Optional.of(DomainNeeds.unchecked(guest.definition().xml()))
                    .filter(parts -> !parts.isEmpty())
                    .map(parts ->
                            "hosts cannot check its %s. Name the hosts that have what it needs with %s, or remove that with `lockstep guest edit` on %s"
                                    .formatted(String.join(" and ", parts), set.command(), guest.host()))
                    .map(text -> new HostLimit(List.of(guest.host()), Note.of(text, set, edit)));
        }
        Optional<String> owner = Passthrough.owner(view, guest, devices);
        return Optional.of(new HostLimit(
                owner.stream().toList(),
                Note.of(
                        ("it uses %s of %s. Name the hosts whose device at that address it may take with %s, or remove"
                                        + " the device with `virsh edit`")
                                .formatted(
                                        String.join(" and ", devices),
                                        owner.orElse("its original host"),
                                        set.command()),
                        set,
                        edit)));
    }
}
