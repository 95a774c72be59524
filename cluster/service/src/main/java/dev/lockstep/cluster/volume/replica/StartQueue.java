package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.function.Predicate;

/// Limits how many replicas of a starting service elect their primaries and resynchronise at a time. Thread-safe.
///
/// A replica without a primary polls the other members. Hundreds of them would leave no CPU time for the elections, and
/// their sessions would time out. All hosts use the same order, so the members of a volume start together.
public final class StartQueue {
    /// A replica spends most of its turn waiting for the other members, for etcd and for its disk.
    private static final int TURNS_PER_PROCESSOR = 24;

    /// After this time a replica no longer counts, which limits the delay by unavailable volumes and long resyncs.
    private static final Duration TURN_MAX = Duration.ofSeconds(20);

    private static final Duration INTERVAL = Duration.ofMillis(200);

    private enum Stage {
        WAITING,
        STARTING
    }

    private final int turnsMax;
    private final Predicate<String> needsTurn;
    private final Consumer<String> wake;
    private final Loop loop = new Loop("replica starts", this::advance);

    /// The replicas whose turn has not ended, by the volume's ID.
    private final Map<String, Stage> stages = new ConcurrentHashMap<>();

    private final Map<VolumeRecord, Deadline> turns = new ConcurrentHashMap<>();

    /// Used only by the loop, once it has started.
    private final Queue<VolumeRecord> waiting = new ArrayDeque<>();

    /// @param needsTurn whether the replica of the volume with a name is still on its way to being up to date
    /// @param wake receives the name of a volume whose turn has come
    StartQueue(int processors, Predicate<String> needsTurn, Consumer<String> wake) {
        this.turnsMax = TURNS_PER_PROCESSOR * processors;
        this.needsTurn = needsTurn;
        this.wake = wake;
    }

    /// Queues the replicas of a host: first ISO images and the sources of clones, and then those of guests and mounts.
    /// It is called once, before any has started.
    ///
    /// @param sources the IDs of the volumes from which clones read
    void start(ClusterView view, String host, Set<String> sources) {
        Catalog catalog = view.catalog();
        List<VolumeRecord> volumes = catalog.volumes().values().stream()
                .filter(it -> it.membershipId() != null && it.hosts().contains(host))
                .sorted(Comparator.comparing((VolumeRecord it) -> !it.isReadOnly() && !sources.contains(it.id()))
                        .thenComparing(it -> !isInUse(catalog, it.name()))
                        .thenComparing(VolumeRecord::name))
                .toList();
        if (volumes.size() > turnsMax) {
            volumes.forEach(it -> stages.put(it.id(), Stage.WAITING));
            waiting.addAll(volumes);
            loop.start();
        }
    }

    private static boolean isInUse(Catalog catalog, String volume) {
        return catalog.guestOf(volume).isPresent()
                || VolumeClaim.holderOf(catalog, volume).isPresent();
    }

    /// Whether a replica must not start yet.
    boolean isWaiting(VolumeRecord volume) {
        return stages.get(volume.id()) == Stage.WAITING;
    }

    /// Whether a replica waits for its turn, or has it.
    boolean contains(VolumeRecord volume) {
        return stages.containsKey(volume.id());
    }

    /// Like [#beginTurn], but many clients at once can at most double the number of turns.
    boolean admitClient(VolumeRecord volume) {
        return turns.size() < 2 * turnsMax && beginTurn(volume);
    }

    /// Begins the turn of a waiting replica now, and returns whether it has.
    boolean beginTurn(VolumeRecord volume) {
        boolean begins = stages.replace(volume.id(), Stage.WAITING, Stage.STARTING);
        if (begins) {
            turns.put(volume, Deadline.after(TURN_MAX));
            wake.accept(volume.name());
        }
        return begins;
    }

    private Duration advance() {
        turns.forEach((volume, end) -> {
            if (end.hasPassed() || !needsTurn.test(volume.name())) {
                turns.remove(volume);
                stages.remove(volume.id());
            }
        });
        while (turns.size() < turnsMax && !waiting.isEmpty()) {
            boolean _ = beginTurn(waiting.remove());
        }
        return stages.isEmpty() ? Loop.UNTIL_WOKEN : INTERVAL;
    }

    void stop() {
        loop.stop();
    }
}
