package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.guest.domain.Xml;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.stream.Stream;

/// The host devices that a guest has last used: the value of the catalog's key `guest-devices/NAME`.
///
/// A domain names such a device by its address, at which another host has another device, such as the controller of
/// its own disks. Another host therefore starts the guest only if [GuestPolicy#hosts] names it. No host starts it
/// with a PCI device of another model.
///
/// @param host the host that has the devices
/// @param models the [Libvirt#pciModel] of each of the [#devices]; empty if it is not known
public record Passthrough(String host, Map<String, String> models) {
    public static final String PREFIX = "guest-devices/";
    private static final String PCI = "the PCI device ";

    public Passthrough {
        models = Sorted.copyOf(models);
    }

    private static Optional<Passthrough> find(ClusterView view, Guest guest) {
        return view.catalog().record(PREFIX + guest.name(), Passthrough.class);
    }

    /// Returns the devices that a guest names by their address, such as `the PCI device 0000:03:00.0`.
    public static List<String> devices(Guest guest) {
        if (!guest.definition().xml().contains("hostdev")) {
            return List.of();
        }
        try {
            Xml domain = Xml.parse(guest.definition().xml());
            return Stream.concat(domain.all("devices/hostdev").stream(), domain.all("devices/interface").stream())
                    .flatMap(it -> it.first("source/address").flatMap(address -> describe(it, address)).stream())
                    .distinct()
                    .toList();
        } catch (IOException _) {
            // No host can start this definition.
            return List.of();
        }
    }

    private static Optional<String> describe(Xml device, Xml address) {
        String type = device.get("type").equals("hostdev") ? address.get("type") : device.get("type");
        return Optional.ofNullable(
                switch (type) {
                    case "pci" ->
                        PCI + "%04x:%02x:%02x.%x".formatted(numbers(address, "domain", "bus", "slot", "function"));
                    case "usb" ->
                        device.has("source/vendor")
                                ? null
                                : "the USB device %d.%d".formatted(numbers(address, "bus", "device"));
                    case "scsi" ->
                        "the SCSI device " + device.get("source/adapter", "name")
                                + ":%d:%d:%d".formatted(numbers(address, "bus", "target", "unit"));
                    default -> null;
                });
    }

    private static Object[] numbers(Xml address, String... attributes) {
        return Stream.of(attributes)
                .map(address::get)
                .map(it -> it.matches("0x\\p{XDigit}{1,8}|[1-9][0-9]{0,17}") ? Long.decode(it) : Long.valueOf(0))
                .toArray();
    }

    /// Returns the host whose devices a definition means; empty if the definition comes from a snapshot or a backup,
    /// and the guest has not used them since.
    static Optional<String> owner(ClusterView view, Guest guest, List<String> devices) {
        boolean local = guest.hasInstance()
                || LocalState.find(view, guest.name())
                        .filter(LocalState::replaced)
                        .isEmpty();
        return find(view, guest)
                .filter(it -> it.models.keySet().containsAll(devices))
                .map(Passthrough::host)
                .or(() -> local ? Optional.of(guest.host()) : Optional.empty());
    }

    /// Returns the PCI devices of a guest that this host lacks or has in another model, for [Readiness#lacks].
    public static List<String> lacks(ClusterView view, Guest guest, Libvirt machine) {
        Map<String, String> known = find(view, guest).map(Passthrough::models).orElse(Map.of());
        return models(guest, machine).entrySet().stream()
                .filter(it -> it.getKey().startsWith(PCI))
                .flatMap(it -> lack(it.getKey(), it.getValue(), known.getOrDefault(it.getKey(), "")).stream())
                .toList();
    }

    private static Optional<String> lack(String device, String present, String wanted) {
        if (present.isEmpty()) {
            return Optional.of(device);
        }
        return wanted.isEmpty() || wanted.equals(present)
                ? Optional.empty()
                : Optional.of(
                        "%s of the model %s (the device at that address is %s)".formatted(device, wanted, present));
    }

    /// Rejects a start with other devices. The host's last report may be older than its last boot.
    public static void requireDevices(ClusterView view, Guest guest, Libvirt machine) throws IOException {
        List<String> lacks = lacks(view, guest, machine);
        if (!lacks.isEmpty()) {
            throw new IOException(("it lacks %s. Correct the address with `virsh edit`, or accept a new device by"
                            + " running `virsh start` once")
                    .formatted(String.join(" and ", lacks)));
        }
    }

    private static Map<String, String> models(Guest guest, Libvirt machine) {
        Map<String, String> models = new TreeMap<>();
        devices(guest)
                .forEach(it -> models.put(it, it.startsWith(PCI) ? machine.pciModel(it.substring(PCI.length())) : ""));
        return models;
    }

    /// Stores the devices of a guest of this host, if it runs or if they were added here.
    public static void store(GuestCatalog catalog, Guest guest, Libvirt machine)
            throws IOException, InterruptedException {
        ClusterView view = catalog.store().view();
        Map<String, String> models = models(guest, machine);
        Optional<Passthrough> stored = find(view, guest);
        if (stored.map(new Passthrough(guest.host(), models)::equals).orElse(models.isEmpty())) {
            return;
        }
        if (!models.isEmpty() && !machine.state(guest.definition().uuid()).isActive()) {
            if (!owner(view, guest, devices(guest)).equals(Optional.of(guest.host()))) {
                return;
            }
            stored.ifPresent(it -> models.replaceAll(it.models::getOrDefault));
        }
        Passthrough next = new Passthrough(guest.host(), models);
        String key = PREFIX + guest.name();
        ClusterView _ = catalog.store().update(latest -> {
            boolean due = !stored.equals(Optional.of(next))
                    && catalog.guest(latest, guest.name())
                            .filter(it -> it.host().equals(guest.host())
                                    && it.definition().equals(guest.definition()))
                            .isPresent();
            CatalogEdit edit = new CatalogEdit();
            return !due ? edit : models.isEmpty() ? edit.delete(key) : edit.put(key, next);
        });
    }
}
