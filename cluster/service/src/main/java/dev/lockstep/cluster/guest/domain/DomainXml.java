package dev.lockstep.cluster.guest.domain;

import dev.lockstep.cluster.advice.Action;
import java.io.IOException;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableSet;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;

/// The XML of a libvirt domain, as `virsh dumpxml` prints it. Its methods change it in place. Not thread-safe.
///
/// A domain refers to its volumes by name: as the source of a disk or of its `<nvram>`, and in its `<metadata>` for
/// the state of its TPM.
public final class DomainXml {
    /// The namespace of the metadata that names the TPM's volume.
    private static final String TPM_NAMESPACE = "urn:lockstep:tpm";

    private static final String TPM_TAG = "lockstep:tpm";

    /// The namespace of the metadata in which an unfinished import lists the volumes that it has created.
    public static final String IMPORT_NAMESPACE = "urn:lockstep:import";

    /// The prefix of [#IMPORT_NAMESPACE].
    public static final String IMPORT_PREFIX = "lockstep-import";

    private final Xml domain;
    private final Path socket;

    private DomainXml(Xml domain, Path socket) {
        this.domain = domain;
        this.socket = socket;
    }

    /// Reads the output of `virsh dumpxml`.
    ///
    /// @param socket the NBD socket of the cluster
    /// @throws IOException if the text is not a domain as libvirt prints it
    public static DomainXml parse(String xml, Path socket) throws IOException {
        Xml domain = Xml.parse(xml);
        for (String tag : List.of("name", "uuid", "memory")) {
            if (!domain.has(tag)) {
                throw new IOException("its XML has no <%s>".formatted(tag));
            }
        }
        DomainXml parsed = new DomainXml(domain, socket);
        if (!domain.child("memory").content().matches("[0-9]{1,15}")
                || !List.of("", "KiB").contains(domain.get("memory", "unit"))) {
            throw new IOException("its <memory> is not a number of KiB");
        }
        if (!parsed.uuid().matches("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")) {
            throw new IOException("its <uuid> is invalid");
        }
        if (!parsed.name().matches("[^/\\p{Cc}]+")) {
            throw new IOException("its name is empty, or contains a slash or a control character");
        }
        return parsed;
    }

    /// Returns the XML of a guest for a cluster whose NBD socket may have another path than that of its origin.
    public static String relocate(Definition guest, Path socket) throws IOException {
        Path former = parse(guest.xml(), socket)
                .stores()
                .flatMap(it -> it.socketOf(guest.volumes()).stream())
                .findFirst()
                .orElse(socket);
        DomainXml domain = parse(guest.xml(), former);
        domain.stores().forEach(it -> it.relocate(socket));
        return domain.text();
    }

    public String text() {
        return domain.text();
    }

    public String name() {
        return domain.child("name").content();
    }

    public String uuid() {
        return domain.child("uuid").content();
    }

    /// Whether this is the XML of a running instance.
    public boolean isActive() {
        return !domain.get("id").isEmpty();
    }

    public long memoryBytes() {
        return Long.parseLong(domain.child("memory").content()) << 10;
    }

    private Stream<DomainDisk> disks() {
        return domain.all("devices/disk").stream().map(it -> new DomainDisk(it, socket));
    }

    public List<DomainDisk> writableDisks() {
        return disks().filter(DomainDisk::isWritable).toList();
    }

    /// Returns the writable disks that are outside the cluster.
    public List<DomainDisk> localDisks() {
        return writableDisks().stream().filter(it -> it.volume().isEmpty()).toList();
    }

    /// Returns the drives that have an ISO image or another removable medium, which the guest only reads.
    public List<Medium> media() {
        return disks().filter(Medium::isIn).map(Medium::new).toList();
    }

    /// Returns the volumes and snapshots that the domain only reads.
    public Set<String> mediaExports() {
        Set<String> exports = new TreeSet<>();
        disks().filter(it -> !it.isWritable()).forEach(it -> exports.addAll(it.volumes()));
        return exports;
    }

    public Optional<DomainDisk> disk(String target) {
        return disks().filter(it -> it.target().equals(target)).findFirst();
    }

    /// Returns the store of the UEFI variables.
    public Optional<DomainDisk> nvram() {
        return domain.first("os/nvram").map(it -> new DomainDisk(it, socket));
    }

    private Stream<DomainDisk> stores() {
        return Stream.concat(disks(), nvram().stream());
    }

    /// Returns the version, `1.2` or `2.0`, of an emulated TPM whose state is in libvirt's default directory.
    public Optional<String> tpmVersion() {
        return domain.all("devices/tpm/backend").stream()
                .filter(it -> it.get("type").equals("emulator") && !it.has("source"))
                .map(it -> it.get("version").equals("1.2") ? "1.2" : "2.0")
                .findFirst();
    }

    /// Returns the volume that has the state of the TPM.
    public Optional<String> tpmVolume() {
        return tpmVersion().flatMap(_ -> domain.first("metadata/" + TPM_TAG)).map(it -> it.get("volume"));
    }

    /// Whether the metadata of a domain names a volume for the state of its TPM.
    public static boolean namesTpmVolume(String xml) throws IOException {
        return Xml.parse(xml).has("metadata/" + TPM_TAG);
    }

    public void setTpmVolume(String volume) {
        domain.child("metadata")
                .child(TPM_TAG)
                .set("xmlns:lockstep", TPM_NAMESPACE)
                .set("volume", volume);
    }

    /// Returns the volumes that hold the guest's state.
    public NavigableSet<String> volumes() {
        NavigableSet<String> volumes = new TreeSet<>();
        stores().filter(DomainDisk::isWritable).forEach(it -> volumes.addAll(it.volumes()));
        tpmVolume().ifPresent(volumes::add);
        return volumes;
    }

    /// Whether the domain refers to a volume in any way.
    public boolean mentions(String volume) {
        return volumes().contains(volume) || disks().anyMatch(it -> it.volumes().contains(volume));
    }

    /// Removes the list of an unfinished import, and returns its volumes. The list of a clone's original is ignored.
    public List<String> takeImportVolumes() {
        Optional<Xml> list = domain.first("metadata/%s:import".formatted(IMPORT_PREFIX));
        list.ifPresent(Xml::detach);
        return list.filter(it -> it.get("uuid").equals(uuid())).stream()
                .flatMap(it -> Stream.of(it.get("volumes").split(" ")))
                .toList();
    }

    /// Attaches all writable disks, which must be on volumes, as vhost-user-blk devices.
    public void useVhostUser() {
        writableDisks().forEach(DomainDisk::useVhostUser);
        Xml backing = domain.child("memoryBacking");
        if (!backing.has("source")) {
            backing.child("source").set("type", "memfd");
        }
        backing.child("access").set("mode", "shared");
    }

    /// Adds the missing settings that let the guest wait for its volumes. Returns whether any was missing.
    public boolean addOutageSettings() {
        return stores().map(DomainDisk::addOutageSettings).toList().contains(true);
    }

    /// Removes the writable disks that are outside the cluster. An overlay is replaced by the volume below it.
    public void dropLocalDisks() {
        for (DomainDisk disk : localDisks()) {
            disk.volumes().stream().findFirst().ifPresentOrElse(disk::moveTo, disk.disk()::detach);
        }
    }

    /// Makes this the definition of a copy, which has a new generation ID.
    ///
    /// @param volumes the new name of each volume; other volumes keep their names
    /// @param newIdentity whether the copy gets a new UUID, and new MAC addresses when libvirt defines it
    public void rename(String name, Map<String, String> volumes, boolean newIdentity) {
        DomainIdentity identity = new DomainIdentity(domain);
        identity.renewGeneration();
        if (newIdentity || !name.equals(name())) {
            identity.separate(name(), name);
            nvram().filter(it -> it.volume().isEmpty())
                    .ifPresent(it -> it.disk().setContent("").unset("type"));
        }
        domain.child("name").setContent(name);
        stores().forEach(it -> it.rename(volumes));
        tpmVolume().map(volumes::get).ifPresent(this::setTpmVolume);
        if (newIdentity) {
            identity.renewAddresses();
        }
    }

    /// Rejects a domain that cannot become a guest.
    public void requireProtected() throws IOException {
        FirmwareKind.requireExclusive(this);
        if (!localDisks().isEmpty()) {
            throw new IOException(("its writable disk %s is not a volume of the cluster. To copy it into one, run"
                            + " `lockstep guest import` instead")
                    .formatted(localDisks().getFirst().target()));
        }
        if (writableDisks().isEmpty()) {
            throw new IOException("it has no writable disk, so it cannot be fenced. Create a volume, and attach it: "
                    + DomainDisk.xml("vda", "VOLUME", socket));
        }
    }

    /// Returns the state other than disks that stays on its host, one message each, with the remedy.
    public Map<String, Action> warnings() {
        Map<String, Action> warnings = new LinkedHashMap<>();
        String remedy = " not replicated; run `lockstep guest import` on its host";
        if (nvram().filter(it -> it.volume().isEmpty()).isPresent()) {
            warnings.put("its UEFI variables are" + remedy, Action.IMPORT_GUEST);
        }
        if (tpmVersion().isPresent() && tpmVolume().isEmpty()) {
            warnings.put("the state of its TPM is" + remedy, Action.IMPORT_GUEST);
        } else if (tpmVersion().isEmpty() && domain.has("devices/tpm")) {
            warnings.put(
                    "the state of its TPM is not replicated, because it is not in libvirt's own directory",
                    Action.EDIT_DOMAIN);
        }
        return warnings;
    }

    /// Returns the devices whose state the cluster cannot replicate, one message each.
    public List<String> deviceWarnings() {
        return Stream.of("filesystem", "hostdev")
                .filter(tag -> domain.has("devices/" + tag))
                .map("the state of <%s> stays on its host, and is not replicated"::formatted)
                .toList();
    }
}
