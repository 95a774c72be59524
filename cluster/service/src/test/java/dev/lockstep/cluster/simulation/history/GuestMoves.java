package dev.lockstep.cluster.simulation.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.libvirt.DomainRemoval;
import dev.lockstep.cluster.guest.snapshot.GuestSnapshot;
import dev.lockstep.cluster.service.GuestDeletion;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.libvirt.Domains;
import dev.lockstep.cluster.simulation.libvirt.FakeInstance;
import dev.lockstep.cluster.simulation.libvirt.Hypervisors;
import dev.lockstep.cluster.simulation.libvirt.Workload;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The commands on guests, what happens inside them, and the check that each has one writer.
final class GuestMoves {
    static final List<String> NAMES = List.of("g0", "g1");
    private static final long TIMEOUT_SECONDS = 40;

    private final Operator operator;
    private final Ledger ledger;
    private final VolumeMoves volumes;
    private final Hypervisors hypervisors;

    /// The last boot that has written to each volume, by the volume's ID.
    private final Map<String, Integer> writers = new HashMap<>();

    private int boots;

    GuestMoves(Operator operator, VolumeMoves volumes) {
        this.operator = operator;
        this.volumes = volumes;
        ledger = operator.ledger();
        hypervisors = operator.site().hypervisors();
        hypervisors.setWorkloads(this::boot);
    }

    List<Move> all() {
        return List.of(
                new Move("add a guest", 3, this::add),
                new Move("start a guest", 2, () -> start(anyGuest(), false)),
                new Move("stop a guest", 1, () -> stopIfPresent(operator, anyGuest())),
                new Move(
                        "libvirt snapshot",
                        1,
                        () -> operator.any(hypervisors.instances()).setHasSnapshots(!operator.oneIn(3))),
                new Move("migrate", 3, this::migrate),
                new Move("remove a guest", 1, this::remove),
                new Move("delete a guest", 1, this::delete),
                new Move("set a policy", 1, this::setPolicy),
                new Move("inside a guest", 3, this::actInside));
    }

    static List<String> names(Catalog catalog) {
        return NAMES.stream()
                .filter(it -> catalog.get("guests/" + it).isPresent())
                .toList();
    }

    String anyGuest() throws IOException, InterruptedException {
        return operator.anyOrCreate(() -> names(ledger.catalog()), this::add);
    }

    /// Returns any of a guest's disks that the ledger follows.
    VolumeRecord diskOf(String guest) throws IOException {
        return operator.any(ledger.dataVolumes().stream()
                .filter(it ->
                        !it.isReadOnly() && ledger.catalog().guestOf(it.name()).equals(Optional.of(guest)))
                .toList());
    }

    /// Each boot writes to its disks, and reads them back. A volume's name means what it meant at the boot.
    private Workload boot(FakeInstance instance) {
        int boot = ++boots;
        Map<String, VolumeRecord> known = ledger.catalog().volumes();
        return () -> {
            for (Map.Entry<String, BlockDevice> disk : instance.disks().entrySet()) {
                VolumeRecord volume = known.get(disk.getKey());
                if (volume != null && Ledger.holdsBlocks(volume.name())) {
                    int later = writers.getOrDefault(volume.id(), 0);
                    Contents contents = ledger.of(volume).contents;
                    contents.write(disk.getValue(), operator.below(Contents.BLOCKS));
                    Invariant.WRITER.require(
                            later <= boot, "%s has written to %s after a later instance", instance, volume.name());
                    writers.merge(volume.id(), boot, Math::max);
                    contents.check(disk.getValue(), volume.name());
                }
            }
            return Duration.ofMillis(500 + operator.below(5000));
        };
    }

    void add() throws IOException, InterruptedException {
        String name = operator.any(NAMES.stream()
                .filter(it -> !names(ledger.catalog()).contains(it))
                .toList());
        Domains domain = Domains.of(name, Site.SOCKET, List.of(volumes.anyFree().name()));
        if (operator.oneIn(2)) {
            for (String firmware : List.of(name + "-tpm", name + "-nvram")) {
                if (!ledger.catalog().volumes().containsKey(firmware)) {
                    volumes.create(firmware, 2);
                }
            }
            domain = domain.withTpm(name + "-tpm").withUefi(name + "-nvram");
        }
        SimulatedHost host = operator.runningHost();
        host.libvirt().define(domain.xml());
        operator.run(
                host,
                "add " + name,
                client -> client.call(GuestCalls.ADD, new GuestCalls.Add(name, 10L, null, true, TIMEOUT_SECONDS)));
        operator.expect("the guest exists", catalog -> names(catalog).contains(name));
    }

    void start(String name, boolean discardLocal) throws IOException, InterruptedException {
        GuestStatus started =
                operator.call(GuestCalls.START, new GuestCalls.Start(name, discardLocal, TIMEOUT_SECONDS));
        Invariant.EFFECT.require(started.isRunning(), "%s is %s after its start", name, started.state());
    }

    static void stopIfPresent(Operator operator, String name) throws IOException, InterruptedException {
        if (names(operator.ledger().catalog()).contains(name)) {
            GuestStatus stopped =
                    operator.call(GuestCalls.STOP, new GuestCalls.Stop(name, operator.oneIn(2), TIMEOUT_SECONDS));
            Invariant.EFFECT.require(stopped.isStopped(), "%s is %s after its stop", name, stopped.state());
        }
    }

    void migrate() throws IOException, InterruptedException {
        String to = operator.oneIn(2) ? null : operator.anyHost().name();
        GuestStatus migrated =
                operator.call(GuestCalls.MIGRATE, new GuestCalls.Migrate(anyGuest(), to, TIMEOUT_SECONDS));
        Invariant.EFFECT.require(
                to == null || migrated.host().equals(to),
                "%s is on %s after its migration to %s",
                migrated.name(),
                migrated.host(),
                String.valueOf(to));
    }

    /// A guest that is removed stays as it is, so the operator stops it first.
    private void remove() throws IOException, InterruptedException {
        String name = anyGuest();
        stopIfPresent(operator, name);
        var _ = operator.call(GuestCalls.REMOVE, new GuestCalls.Remove(name, false, TIMEOUT_SECONDS));
        operator.expect("the guest is gone", catalog -> !names(catalog).contains(name));
    }

    /// Only what the command has listed may disappear.
    private void delete() throws IOException, InterruptedException {
        String name = anyGuest();
        stopIfPresent(operator, name);
        GuestDeletion.Inventory listed = operator.call(GuestDeletion.LIST, new GuestCalls.Describe(name));
        Catalog before = ledger.refresh().catalog();
        List<Ledger.Entry> doomed = new ArrayList<>();
        for (String volume : listed.volumes()) {
            doomed.add(ledger.of(before.select(volume)));
        }
        for (Snapshot snapshot : ledger.snapshots()) {
            if (GuestSnapshot.definition(before, snapshot)
                            .filter(it -> it.uuid().equals(listed.uuid()))
                            .isPresent()
                    && listed.snapshots().contains(name + "@" + snapshot.name())) {
                doomed.add(ledger.of(snapshot));
            }
        }
        ledger.delete(doomed, () -> operator.call(GuestDeletion.DELETE, listed.confirm(false)));
        operator.expect("the guest is gone", catalog -> !names(catalog).contains(name));
    }

    /// Undefines what a removed guest has left on a host, if another guest now has its name.
    void undefineNamesake(SimulatedHost host, String name) throws IOException, InterruptedException {
        String uuid = operator.call(GuestCalls.DESCRIBE, new GuestCalls.Describe(name))
                .uuid();
        Matcher found = Pattern.compile("<uuid>(.*?)</uuid>")
                .matcher(host.libvirt().definition(name).orElse(""));
        if (found.find() && !found.group(1).equals(uuid)) {
            DomainRemoval.discard(host.libvirt(), found.group(1));
        }
    }

    private void setPolicy() throws IOException, InterruptedException {
        var _ = operator.call(
                GuestCalls.SET,
                new GuestCalls.Change(
                        anyGuest(),
                        (long) operator.below(3),
                        (long) operator.below(10),
                        operator.oneIn(2) ? List.of() : List.of(operator.any(NAMES)),
                        operator.oneIn(2)
                                ? List.of()
                                : List.of(
                                        operator.anyHost().name(),
                                        operator.anyHost().name())));
    }

    private void actInside() throws IOException, InterruptedException {
        FakeInstance instance = operator.any(hypervisors.instances());
        int choice = operator.below(6);
        operator.log("event %d in %s", choice, instance);
        switch (choice) {
            case 0 -> instance.crash();
            case 1 -> instance.shutDown();
            case 2 -> instance.sendToTpm("sealed" + Time.nanos());
            case 3 -> instance.suspend();
            case 4 -> {
                // A save waits for the guest's volumes, whose fault may last until the moves have ended.
                boolean _ = Task.start("managedsave", () -> {
                            instance.save();
                            return true;
                        })
                        .await(Duration.ofMinutes(5), "the operator no longer waits for the save");
            }
            default ->
                hypervisors
                        .on(instance.machine())
                        .edit(instance.name(), xml -> xml.replace("<acpi/>", "<acpi/><apic/>"));
        }
    }
}
