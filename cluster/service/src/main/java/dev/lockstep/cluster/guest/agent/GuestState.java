package dev.lockstep.cluster.guest.agent;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.DeletedGuest;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.LocalState;
import dev.lockstep.cluster.guest.Obstacles;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainDisk;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.domain.FirmwareKind;
import dev.lockstep.cluster.guest.domain.LiveDisks;
import dev.lockstep.cluster.guest.libvirt.DomainRemoval;
import dev.lockstep.cluster.guest.libvirt.FirmwareVolumes;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.guest.libvirt.InstanceXml;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Inspection;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableSet;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Copies the definition and the firmware state of this host's guests between libvirt and the cluster. [LocalState]
/// records which side is the newer one. Thread-safe; each guest has one copy of each kind at a time.
final class GuestState {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.guest");
    private static final Duration VOLUME_TIMEOUT = Duration.ofSeconds(20);

    private record Turns(Semaphore definition, Semaphore firmware) {}

    private interface VolumeWork {
        void run(BlockDevice volume) throws IOException, InterruptedException;
    }

    private final GuestHost host;
    private final GuestCatalog catalog;
    private final Libvirt libvirt;
    private final Map<String, Turns> turns = new ConcurrentHashMap<>();
    private final Map<String, FailureHold.Scope> holdScopes = new ConcurrentHashMap<>();

    GuestState(GuestHost host, GuestCatalog catalog) {
        this.host = host;
        this.catalog = catalog;
        libvirt = host.libvirt();
    }

    private Turns turns(String name) {
        return turns.computeIfAbsent(name, _ -> new Turns(new Semaphore(1), new Semaphore(1)));
    }

    /// Returns a guest that this host runs or keeps.
    Optional<Guest> own(ClusterView view, String name) {
        return catalog.guest(view, name)
                .filter(it -> it.host().equals(host.name()) && it.request() != Guest.Request.REMOVED);
    }

    /// Synchronises a guest's definition and then its firmware state.
    void sync(String name) throws IOException, InterruptedException {
        syncDefinition(name);
        saveFirmware(name);
    }

    /// Stores the changes that were made through libvirt, or gives libvirt a stored definition that is newer. It does
    /// nothing for a guest of another host.
    void syncDefinition(String name) throws IOException, InterruptedException {
        Semaphore turn = turns(name).definition();
        turn.acquire();
        try {
            boolean done = false;
            while (!done) {
                done = trySync(name, catalog.current());
            }
        } finally {
            turn.release();
        }
    }

    /// Returns false if the stored definition has changed meanwhile.
    private boolean trySync(String name, ClusterView read) throws IOException, InterruptedException {
        Definition stored = own(read, name).map(Guest::definition).orElse(null);
        if (stored == null) {
            return true;
        }
        LocalState known = LocalState.require(read, name);
        Inspection before = libvirt.inspect(stored.uuid());
        boolean applied = known.isAppliedOn(host.name());
        if (!applied && before.saved()) {
            LOG.warn("{}: discarding its saved memory, because its definition or its data was replaced", name);
            libvirt.run(Libvirt.Verb.FORGET, stored.uuid());
        }
        boolean pushes = !applied || before.next().isEmpty();
        if (pushes) {
            // If the guest leaves before the copy below, the cluster's own change must not count as an operator's.
            markStored(stored, before, "");
            libvirt.define(stored.uuid(), stored.xml());
        }
        Inspection seen =
                InstanceXml.allowReboot(libvirt, stored.uuid(), pushes ? libvirt.inspect(stored.uuid()) : before);
        DomainXml next = parse(seen.next());
        if (!next.name().equals(name)) {
            throw new IOException("libvirt has renamed it to %s; rename it back, or remove the guest and add it again"
                    .formatted(Names.quote(next.name())));
        }
        Optional<DomainXml> live = Optional.of(parse(seen.live())).filter(DomainXml::isActive);
        holdScopes.keySet().retainAll(read.catalog().volumes().keySet());
        holdScopes.putAll(LiveDisks.holdScopes(next, live.orElse(next)));
        boolean paused =
                live.filter(it -> !LiveDisks.nvramFile(next, it).isEmpty()).isPresent()
                        && libvirt.state(stored.uuid()) != Instance.RUNNING;
        FirmwareKind.requireExclusive(next);
        if (live.isPresent()) {
            FirmwareKind.requireExclusive(live.get());
        }
        boolean[] current = {false};
        ClusterView _ = catalog.store().update(view -> {
            Optional<Guest> guest = own(view, name).filter(it -> it.definition().equals(stored));
            current[0] = guest.isPresent() && LocalState.of(view, name).equals(known);
            if (!current[0]) {
                return new CatalogEdit();
            }
            NavigableSet<String> volumes = next.volumes();
            live.ifPresent(it -> volumes.addAll(it.volumes()));
            List<String> foreign = volumes.stream()
                    .filter(it -> GuestCatalog.obstacle(view, it, name).isPresent())
                    .toList();
            volumes.removeAll(foreign);
            Set<String> media = next.mediaExports();
            live.ifPresent(it -> media.addAll(it.mediaExports()));
            LocalState old = known.host().equals(host.name()) ? known : LocalState.NONE;
            return catalog.redefine(
                    view,
                    guest.orElseThrow(),
                    new Definition(
                            name,
                            stored.uuid(),
                            seen.next(),
                            next.memoryBytes(),
                            volumes,
                            stored.restartAfterSeconds(),
                            media),
                    observe(old, known.replaced(), seen, next, live, paused, foreign));
        });
        if (current[0]) {
            markStored(stored, seen, seen.revision());
        }
        return current[0];
    }

    /// Only logs a failure, because a guest must be able to start on and to leave a host whose system disk is full.
    private void markStored(Definition guest, Inspection seen, String revision) {
        try {
            if (!revision.equals(seen.storedRevision())) {
                libvirt.markStored(guest.uuid(), revision);
            }
        } catch (IOException e) {
            LOG.warn("{}: cannot record on this host that its definition is stored: {}", guest.name(), e.getMessage());
        }
    }

    /// @param paused whether an instance that has a file of UEFI variables is not running
    /// @param foreign the volumes that do not exist, or that belong to another guest
    private LocalState observe(
            LocalState old,
            boolean replaced,
            Inspection seen,
            DomainXml next,
            Optional<DomainXml> live,
            boolean paused,
            List<String> foreign)
            throws IOException {
        Map<String, Action> notes = new LinkedHashMap<>(next.warnings());
        List<String> stranded = old.stranded();
        String nvramFile = old.nvramFile();
        if (live.isPresent()) {
            notes.putAll(InstanceXml.of(seen).notes());
            // After a migration, the file has other variables until the guest is resumed.
            nvramFile = paused && nvramFile.isEmpty() ? "" : LiveDisks.nvramFile(next, live.get());
            stranded = live.get().localDisks().stream()
                    .filter(disk -> next.disk(disk.target())
                            .filter(it -> !it.source().equals(disk.source()))
                            .isPresent())
                    .map(DomainDisk::target)
                    .toList();
            notes.putAll(LiveDisks.notes(next, live.get()));
        }
        boolean hasWrongTpm = replaced && live.isPresent() && next.tpmVolume().isPresent();
        if (hasWrongTpm) {
            notes.put(
                    "it was started through libvirt, without the TPM state of its volume, and the changes of its TPM are not kept; run `lockstep guest stop` and `lockstep guest start`",
                    Action.RESTART_GUEST);
        }
        Set<String> disks = new TreeSet<>(stranded);
        Stream.concat(Stream.of(next), live.stream())
                .flatMap(it -> it.writableDisks().stream())
                .filter(it -> it.volume().map(foreign::contains).orElse(true))
                .forEach(it -> disks.add(it.target()));
        foreign.forEach(it -> notes.put(
                "the volume %s does not exist, or belongs to another guest".formatted(Names.quote(it)),
                Action.EDIT_DOMAIN));
        return new LocalState(
                host.name(),
                true,
                old.ran() || (live.isPresent() && !hasWrongTpm),
                List.copyOf(disks),
                stranded,
                nvramFile,
                seen.saved(),
                replaced,
                List.copyOf(notes.keySet()),
                List.copyOf(notes.values()));
    }

    /// Returns which failures of a volume must not reach QEMU: all of them until libvirt has described its guest.
    FailureHold.Scope holdScope(String volume) {
        return holdScopes.getOrDefault(volume, FailureHold.Scope.ALL);
    }

    /// Makes libvirt ready to start a guest. Returns false if its record has changed, so that it must be read again.
    ///
    /// @throws IOException also if the guest would start on older data
    boolean prepareStart(Guest guest) throws IOException, InterruptedException {
        String name = guest.name();
        syncDefinition(name);
        ClusterView view = catalog.store().view();
        Definition definition = guest.definition();
        if (!own(view, name).equals(Optional.of(guest))) {
            return false;
        }
        LocalState state = LocalState.of(view, name);
        if (!state.stranded().isEmpty()) {
            throw new IOException(("its last instance wrote %s to another image than its definition names. Correct that"
                            + " with `virsh edit` and run `virsh start`, or give those writes up with `lockstep guest"
                            + " start --discard-local`")
                    .formatted(String.join(", ", state.stranded())));
        }
        host.requireStartable(view, definition);
        DomainXml domain = parse(definition.xml());
        for (String volume : domain.volumes()) {
            if (!definition.volumes().contains(volume)) {
                throw new IOException(GuestCatalog.obstacle(view, volume, name).orElse("its volumes have changed"));
            }
        }
        if (domain.addOutageSettings()) {
            libvirt.define(definition.uuid(), domain.text());
            syncDefinition(name);
        }
        Semaphore turn = turns(name).firmware();
        turn.acquire();
        try {
            if (!state.ran() || !copyFirmware(domain, state.nvramFile())) {
                restoreTpm(domain);
            }
            // The new instance uses the volume of the UEFI variables, which the old file must not overwrite.
            ClusterView _ = catalog.store()
                    .update(now -> LocalState.find(now, name)
                            .filter(it -> it.isAppliedOn(host.name()))
                            .map(it -> GuestCatalog.put(new CatalogEdit(), now, name, it.prepared()))
                            .orElseGet(CatalogEdit::new));
        } finally {
            turn.release();
        }
        return true;
    }

    /// Stores the last changes before a migration. Returns false if the guest's record has changed.
    boolean prepareMigration(Guest guest) throws IOException, InterruptedException {
        sync(guest.name());
        ClusterView view = catalog.store().view();
        if (!own(view, guest.name()).equals(Optional.of(guest))) {
            return false;
        }
        String obstacle = Obstacles.of(view, guest).hosts().get(guest.destination());
        if (obstacle != null) {
            throw new IOException(obstacle);
        }
        return true;
    }

    private void restoreTpm(DomainXml domain) throws IOException, InterruptedException {
        if (domain.tpmVolume().isPresent()) {
            withVolume(domain.tpmVolume().get(), volume -> {
                Optional<byte[]> state = FirmwareVolumes.readTpm(volume);
                if (state.isPresent()) {
                    libvirt.writeTpm(domain.uuid(), domain.tpmVersion().orElseThrow(), state.get());
                }
            });
        }
    }

    /// Copies a guest's firmware files into their volumes, if the files are the newer side. It works without etcd.
    void saveFirmware(String name) throws IOException, InterruptedException {
        Semaphore turn = turns(name).firmware();
        turn.acquire();
        try {
            ClusterView view = catalog.store().view();
            Optional<Guest> guest = own(view, name);
            LocalState state = LocalState.of(view, name);
            if (guest.isPresent() && state.host().equals(host.name()) && state.ran()) {
                DomainXml domain = parse(guest.get().definition().xml());
                Set<String> volumes = guest.get().definition().volumes();
                if (Stream.concat(domain.tpmVolume().stream(), domain.nvram().flatMap(DomainDisk::volume).stream())
                        .allMatch(volumes::contains)) {
                    boolean _ = copyFirmware(domain, state.nvramFile(), () -> hasNewerFiles(name));
                }
            }
        } finally {
            turn.release();
        }
    }

    /// Makes an instance that was started with a file of UEFI variables write to their volume instead. It works
    /// without etcd.
    void switchNvram(String name) throws IOException, InterruptedException {
        Semaphore turn = turns(name).firmware();
        turn.acquire();
        try {
            ClusterView view = catalog.store().view();
            Definition guest = own(view, name).map(Guest::definition).orElse(null);
            LocalState state = LocalState.of(view, name);
            if (guest != null
                    && state.host().equals(host.name())
                    && state.ran()
                    && !state.nvramFile().isEmpty()) {
                Optional<String> volume =
                        parse(guest.xml()).nvram().flatMap(DomainDisk::volume).filter(guest.volumes()::contains);
                if (volume.isPresent()) {
                    libvirt.switchNvram(guest.uuid(), state.nvramFile(), volume.get(), host.socket());
                }
            }
        } catch (IOException e) {
            throw new IOException(
                    ("QEMU cannot switch its UEFI variables to their volume (%s), so the loss of its host may undo"
                                    + " their last change; if this lasts, stop and start the guest")
                            .formatted(e.getMessage()),
                    e);
        } finally {
            turn.release();
        }
    }

    /// Whether this host's firmware files still count.
    private boolean hasNewerFiles(String name) throws IOException, InterruptedException {
        LocalState state = latestState(name);
        return state.host().equals(host.name()) && state.ran();
    }

    /// Reads etcd only for a stopped guest, which another host may just have reverted.
    private LocalState latestState(String name) throws IOException, InterruptedException {
        ClusterView cached = catalog.store().view();
        boolean stopped =
                own(cached, name).filter(it -> it.phase() == Guest.Phase.OFF).isPresent();
        return LocalState.of(stopped ? catalog.current() : cached, name);
    }

    /// Returns a guest's domain if it has a TPM whose volume belongs to the guest. It does not block.
    Optional<DomainXml> replicatedTpm(Definition guest) {
        try {
            return Optional.of(parse(guest.xml()))
                    .filter(it ->
                            it.tpmVolume().filter(guest.volumes()::contains).isPresent());
        } catch (IOException _) {
            // The synchronisation of the definition reports this.
            return Optional.empty();
        }
    }

    /// Durably stores the state of a running TPM. It works without etcd, because the volume rejects a deposed host.
    void storeTpm(String name, byte[] tpm) throws IOException, InterruptedException {
        Semaphore turn = turns(name).firmware();
        turn.acquire();
        try {
            ClusterView view = catalog.store().view();
            Guest guest = own(view, name).orElseThrow(() -> new IOException("the guest has left this host"));
            Optional<String> target = replicatedTpm(guest.definition()).flatMap(DomainXml::tpmVolume);
            if (target.isPresent()) {
                if (!FirmwareVolumes.isCompleteTpmState(tpm)) {
                    throw new IOException("swtpm's file is incomplete; stop and start the guest");
                }
                withVolume(target.get(), volume -> {
                    // Neither a late copy nor an instance that libvirt has started may undo a revert.
                    LocalState state = latestState(name);
                    if (state.ran() || !state.replaced()) {
                        FirmwareVolumes.writeTpm(volume, tpm);
                    }
                });
            }
        } finally {
            turn.release();
        }
    }

    /// Runs [#saveFirmware], and logs a failure.
    void trySaveFirmware(String name) throws InterruptedException {
        try {
            saveFirmware(name);
        } catch (IOException e) {
            LOG.warn("{}: only this host may have its last firmware changes: {}", name, e.getMessage());
        }
    }

    /// Copies a domain's firmware files into their volumes. Returns whether this host has the state of a TPM.
    ///
    /// @param nvramFile empty if the domain uses the volume itself
    boolean copyFirmware(DomainXml domain, String nvramFile) throws IOException, InterruptedException {
        return copyFirmware(domain, nvramFile, () -> true);
    }

    /// @param wanted evaluated once a volume is open, so that a copy cannot undo a revert that has overtaken it
    private boolean copyFirmware(DomainXml domain, String nvramFile, Task.Work<Boolean> wanted)
            throws IOException, InterruptedException {
        byte[] tpm = domain.tpmVolume().isEmpty()
                ? new byte[0]
                : libvirt.readTpm(domain.uuid(), domain.tpmVersion().orElseThrow());
        boolean complete = FirmwareVolumes.isCompleteTpmState(tpm);
        if (complete) {
            withVolume(domain.tpmVolume().orElseThrow(), volume -> {
                if (wanted.run()) {
                    FirmwareVolumes.writeTpm(volume, tpm);
                }
            });
        }
        Optional<String> nvram = domain.nvram().flatMap(DomainDisk::volume);
        if (nvram.isPresent() && !nvramFile.isEmpty()) {
            byte[] file = libvirt.readNvram(domain.uuid(), nvramFile);
            if (file.length > 0) {
                withVolume(nvram.get(), volume -> {
                    if (wanted.run()) {
                        FirmwareVolumes.writeNvram(volume, file);
                    }
                });
            }
        }
        return complete;
    }

    private void withVolume(String name, VolumeWork work) throws IOException, InterruptedException {
        RemoteOptions options = RemoteOptions.of(new NbdUri(host.export(), name))
                .withConnections(1)
                .withDeadlines(VOLUME_TIMEOUT, VOLUME_TIMEOUT);
        try (BlockDevice volume = host.monitors().network().open(options)) {
            work.run(volume);
        } catch (IOException e) {
            throw new IOException("cannot use the volume %s for firmware state: %s".formatted(name, e.getMessage()), e);
        }
    }

    /// Removes the domain of a deleted guest from libvirt, unless it has been restored or given other disks since.
    void undefine(DeletedGuest deleted) throws IOException, InterruptedException {
        Semaphore turn = turns(deleted.name()).definition();
        turn.acquire();
        try {
            String xml = libvirt.inspect(deleted.uuid()).live();
            if (!xml.isEmpty() && deleted.isLeftover(parse(xml), catalog.guests(catalog.current()), host.name())) {
                DomainRemoval.discard(libvirt, deleted.uuid());
            }
            ClusterView _ = catalog.store().update(view -> deleted.undefinedOn(view, host.name()));
        } finally {
            turn.release();
        }
    }

    /// Lets all hosts write to a volume that has left its guest, and frees it. This host must be its primary.
    void release(String volume) throws IOException, InterruptedException {
        if (catalog.released(catalog.current()).contains(volume)) {
            host.volumes().setWriters(volume, Set.of());
            catalog.free(volume);
        }
    }

    DomainXml parse(String xml) throws IOException {
        return DomainXml.parse(xml, host.socket());
    }
}
