package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.HostReport.Holdings;
import dev.lockstep.cluster.plan.RebalanceMove;
import dev.lockstep.cluster.plan.ReplicaRules;
import dev.lockstep.cluster.volume.DeletionRule;
import java.io.IOException;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.function.BooleanSupplier;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Which hosts have which snapshots, and what follows from that. It does no I/O.
///
/// @param reports the report of each host that has responded
public record Copies(ClusterView view, Map<String, HostReport> reports) {
    private static final int NAMES_MAX = 10;

    /// Lists snapshots for a message, and abbreviates a long list.
    public static String names(List<Snapshot> snapshots) {
        String first =
                snapshots.stream().limit(NAMES_MAX).map(Snapshot::fullName).collect(Collectors.joining(", "));
        return snapshots.size() > NAMES_MAX ? "%s and %d more".formatted(first, snapshots.size() - NAMES_MAX) : first;
    }

    private SnapshotIndex index() {
        return new SnapshotIndex(view.catalog());
    }

    private SortedMap<String, Holdings> holdings(String volumeId) {
        SortedMap<String, Holdings> byHost = new TreeMap<>();
        reports.forEach((host, report) ->
                byHost.compute(host, (_, _) -> report.snapshots().get(volumeId)));
        return byHost;
    }

    /// Returns the space of each copy of a snapshot, by host.
    SortedMap<String, Long> usedBytes(String volumeId, String id) {
        SortedMap<String, Long> byHost = new TreeMap<>();
        holdings(volumeId)
                .forEach((host, holdings) -> Optional.ofNullable(holdings.usedBytes())
                        .map(it -> it.get(id))
                        .ifPresent(it -> byHost.put(host, it)));
        return byHost;
    }

    public List<String> holders(Snapshot snapshot) {
        return List.copyOf(usedBytes(snapshot.volumeId(), snapshot.id()).keySet());
    }

    /// Returns the space of a volume's snapshots on the host where they take the most, without those of restores.
    public long usedBytes(VolumeRecord volume) {
        Set<String> exempt = new SnapshotIndex(view.catalog())
                .of(volume).stream()
                        .filter(Snapshot::isOfRestore)
                        .map(Snapshot::id)
                        .collect(Collectors.toSet());
        return holdings(volume.id()).values().stream()
                .flatMap(it -> Stream.ofNullable(it.usedBytes()))
                .mapToLong(used -> used.entrySet().stream()
                        .filter(it -> !exempt.contains(it.getKey()))
                        .mapToLong(Map.Entry::getValue)
                        .sum())
                .max()
                .orElse(0);
    }

    /// Returns how much the best copy of a snapshot lacks.
    private long lostBytes(Snapshot snapshot) {
        return holdings(snapshot.volumeId()).values().stream()
                .filter(it -> it.usedBytes() != null && it.usedBytes().containsKey(snapshot.id()))
                .mapToLong(it -> it.lostBytes().getOrDefault(snapshot.id(), 0L))
                .min()
                .orElse(0);
    }

    /// Whether every replica has reported, and none has an intact copy.
    public boolean isLost(Snapshot snapshot) {
        return holders(snapshot).isEmpty()
                && index().volumeOf(snapshot).filter(this::areAllKnown).isPresent();
    }

    /// Returns the hosts that have a copy whose image may have been changed.
    public List<String> doubters(Snapshot snapshot) {
        return holdings(snapshot.volumeId()).entrySet().stream()
                .filter(it -> it.getValue().doubted().contains(snapshot.id()))
                .map(Map.Entry::getKey)
                .toList();
    }

    /// Returns the hosts that have yet to free the space of a deleted snapshot.
    public List<String> reclaimers(Snapshot snapshot) {
        List<String> holders = holders(snapshot);
        return holdings(snapshot.volumeId()).entrySet().stream()
                .filter(it -> it.getValue().reclaiming() || holders.contains(it.getKey()))
                .map(Map.Entry::getKey)
                .toList();
    }

    /// Whether no replica has a snapshot, and none is about to receive it.
    public boolean isGone(VolumeRecord volume, String id) {
        return areAllKnown(volume)
                && usedBytes(volume.id(), id).isEmpty()
                && holdings(volume.id()).values().stream()
                        .noneMatch(it -> it.incoming().contains(id));
    }

    /// Whether each host that may have a replica of a volume has reported on it.
    boolean areAllKnown(VolumeRecord volume) {
        return unknownHosts(volume).isEmpty();
    }

    private List<String> unknownHosts(VolumeRecord volume) {
        Map<String, Holdings> byHost = holdings(volume.id());
        return view.catalog().presentNames(volume::involves).stream()
                .filter(it -> Optional.ofNullable(byHost.get(it))
                        .map(Holdings::usedBytes)
                        .isEmpty())
                .toList();
    }

    /// Returns the snapshots of a volume of which the chosen hosts have fewer copies than a number.
    List<Snapshot> fewerThan(int count, VolumeRecord volume, Predicate<String> chosen) {
        Collection<Holdings> reported = holdings(volume.id()).values();
        return index().of(volume).stream()
                .filter(it ->
                        reported.stream().noneMatch(there -> there.deleted().contains(it.id())))
                .filter(it -> holders(it).stream().filter(chosen).count() < count)
                .toList();
    }

    /// Returns the snapshots that are not yet on the requested number of the volume's own hosts.
    public List<Snapshot> lacking(VolumeRecord volume) {
        return fewerThan(volume.replicas(), volume, volume.hosts()::contains);
    }

    /// Whether no snapshot of a volume remains to be copied. A lost one cannot be.
    public boolean isSettled(VolumeRecord volume) {
        return lacking(volume).stream().allMatch(it -> holders(it).isEmpty());
    }

    /// Implements [DeletionRule.Objector]. A change of hosts needs as many copies of each snapshot as of the
    /// volume. A copy that has failed, is lost or has moved to another drive needs only one.
    public static Optional<String> objection(DeletionRule rule, String host, DeletionRule.Disposal disposal) {
        Copies copies = new Copies(rule.view(), rule.reports());
        return switch (disposal) {
            case SUPERSEDE ->
                Optional.of(copies.fewerThan(1, rule.volume(), host::equals))
                        .filter(it -> !it.isEmpty())
                        .map(it -> "the new copy does not have %s yet".formatted(names(it)));
            case DISMISS, DELETE ->
                Optional.of(copies.fewerThan(
                                ReplicaRules.copiesToLeave(rule.view(), rule.volume(), host),
                                rule.volume(),
                                rule.volume().hosts()::contains))
                        .filter(it -> !it.isEmpty())
                        .map(it -> "the other hosts do not have %s yet".formatted(names(it)));
            case REBUILD, REPLACE, ABANDON ->
                Optional.of(copies.fewerThan(1, rule.volume(), it -> !it.equals(host)))
                        .filter(it -> !it.isEmpty())
                        .map(it ->
                                "it may have the only copy of %s; make its replica run so that the cluster can copy that, or run `lockstep snapshot delete`"
                                        .formatted(names(it)));
        };
    }

    /// Whether a move of a volume can end. That needs every snapshot on its hosts, and a clone's complete copy.
    public boolean allowsMove(VolumeRecord volume) {
        return lacking(volume).isEmpty() && Clone.of(view.catalog(), volume).isEmpty();
    }

    /// Returns why the cluster cannot do without a host: no other has one of its volumes' snapshots.
    public Optional<String> soleCopyOn(String host) {
        List<Snapshot> sole = view.catalog().volumes().values().stream()
                .filter(volume -> volume.involves(host))
                .flatMap(volume -> fewerThan(1, volume, it -> !it.equals(host)).stream())
                .toList();
        return sole.isEmpty()
                ? Optional.empty()
                : Optional.of("it may have the only copy of %s; let the cluster copy that from it, or delete that"
                        .formatted(names(sole)));
    }

    /// Returns the hosts that have clients of a snapshot.
    public List<String> readers(Snapshot snapshot) {
        return holdings(snapshot.volumeId()).entrySet().stream()
                .filter(it -> it.getValue().exported().contains(snapshot.id()))
                .map(Map.Entry::getKey)
                .toList();
    }

    /// Rejects snapshots that have clients.
    public void requireNoClients(List<Snapshot> snapshots) throws IOException {
        for (Snapshot snapshot : snapshots) {
            if (!readers(snapshot).isEmpty()) {
                throw new IOException("%s has clients on %s; disconnect them first"
                        .formatted(snapshot.fullName(), String.join(", ", readers(snapshot))));
            }
        }
    }

    /// Returns the note on the snapshots of a volume that have copies, but too few.
    public Optional<Note> noteOnMissingCopies(VolumeRecord volume) {
        // The replica that rebalancing moves keeps its snapshots until the new one has them.
        List<Snapshot> lacking = new ArrayList<>(
                RebalanceMove.concerns(view.catalog(), volume)
                        ? fewerThan(volume.replicas(), volume, volume::involves)
                        : lacking(volume));
        if (!lacking.isEmpty()) {
            lacking.removeAll(fewerThan(1, volume, _ -> true));
        }
        return lacking.isEmpty()
                ? Optional.empty()
                : Optional.of(Advice.WAIT.note(
                        "snapshots with fewer than %d copies: %s".formatted(volume.replicas(), names(lacking))));
    }

    /// Returns the notes on the snapshots of a volume, apart from [#noteOnMissingCopies].
    ///
    /// @param scheduleFails whether its snapshot schedule is failing
    public List<Note> notes(VolumeRecord volume, BooleanSupplier scheduleFails) {
        List<Note> notes = new ArrayList<>();
        List<Snapshot> absent = fewerThan(1, volume, _ -> true);
        List<Snapshot> doubted =
                absent.stream().filter(it -> !doubters(it).isEmpty()).toList();
        if (!doubted.isEmpty() && areAllKnown(volume)) {
            Snapshot oldest = doubted.getFirst();
            notes.add(Note.of(
                    "the last copy of %s depends on an image that was changed or damaged; accept that with `lockstep snapshot recover %s --from %s`, or run `lockstep snapshot delete`"
                            .formatted(
                                    names(doubted),
                                    oldest.fullName(),
                                    doubters(oldest).getFirst()),
                    Advice.OTHER,
                    oldest.deletion().withLoss(true)));
        } else if (!absent.isEmpty() && reports.values().stream().noneMatch(it -> it.awaitsStart(volume.id()))) {
            List<Advice> advice = new ArrayList<>();
            unknownHosts(volume)
                    .forEach(it -> advice.add(Advice.to(Action.START_HOST).onHost(it)));
            advice.add(absent.getLast().deletion().withLoss(true));
            String text = areAllKnown(volume)
                    ? "every copy of %s is lost or damaged; run `lockstep snapshot delete`, for the newest first, which may repair older ones"
                    : "no running replica has %s; bring back the other replicas, or run `lockstep snapshot delete`";
            notes.add(Note.of(text.formatted(names(absent)), advice));
        }
        holdings(volume.id())
                .forEach((host, holdings) -> Optional.ofNullable(holdings.error())
                        .ifPresent(it -> notes.add(Advice.to(Action.REPAIR_REPLICA)
                                .onVolume(volume.name())
                                .onHost(host)
                                .note("snapshots on %s: %s".formatted(host, it)))));
        List<Snapshot> incomplete =
                index().of(volume).stream().filter(it -> lostBytes(it) > 0).toList();
        if (!incomplete.isEmpty()) {
            notes.add(incomplete
                    .getFirst()
                    .deletion()
                    .withLoss(true)
                    .note(
                            "some blocks of %s are lost, and the rest can be read; run `lockstep snapshot delete` when it is no longer needed"
                                    .formatted(names(incomplete))));
        }
        // A limit needs attention only while it stops a schedule.
        SnapshotLimits.of(view.catalog(), volume)
                .note(this, volume)
                .map(it -> scheduleFails.getAsBoolean() ? it : it.asNotice())
                .ifPresent(notes::add);
        notes.addAll(PendingReverts.notes(view, volume));
        index().restoreNote(volume).ifPresent(notes::add);
        return notes;
    }

    public SnapshotStatus status(Snapshot snapshot) {
        SortedMap<String, Long> used = usedBytes(snapshot.volumeId(), snapshot.id());
        return new SnapshotStatus(
                snapshot.volume(),
                snapshot.name(),
                snapshot.id(),
                snapshot.time().truncatedTo(ChronoUnit.SECONDS).toString(),
                snapshot.sizeBytes()
                        - index().volumeOf(snapshot)
                                .map(VolumeRecord::headerBytes)
                                .orElse(0L),
                used.values().stream().mapToLong(it -> it).max().orElse(0),
                used.size(),
                index().volumeOf(snapshot).map(VolumeRecord::replicas).orElse(0),
                List.copyOf(used.keySet()),
                snapshot.owner(),
                snapshot.guest() == null ? null : snapshot.guest().name(),
                snapshot.quiesced(),
                SnapshotIndex.holders(view, snapshot),
                lostBytes(snapshot) == 0 ? null : lostBytes(snapshot),
                readers(snapshot).isEmpty() ? null : readers(snapshot));
    }
}
