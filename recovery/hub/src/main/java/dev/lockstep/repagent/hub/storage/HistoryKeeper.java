package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.repagent.hub.storage.RetentionPolicy.Decision;
import dev.lockstep.repagent.hub.storage.RetentionPolicy.Drive;
import dev.lockstep.repagent.hub.storage.RetentionPolicy.Usage;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Applies the [RetentionPolicy] to the machines of a hub. Nothing else deletes recovery points. Thread-safe.
public final class HistoryKeeper {
    /// The interval of the maintenance, and how long a pinned journal may grow beyond its share.
    public static final Duration INTERVAL = Duration.ofSeconds(10);

    private static final Logger LOG = LoggerFactory.getLogger(HistoryKeeper.class);

    private static final String EXCEEDED = "its journal exceeded its share of --space";
    private static final String PINNED =
            "a recovery test, a failover or an NBD client uses one of its oldest recovery points";

    /// Reports a machine's lack of space.
    public interface Listener {
        /// Reports points that were deleted for lack of space. The calls are serialised.
        void deletedEarly(List<StartPoint> gone, String cause);

        /// Sets why the journal exceeds its share of `--space`, or null.
        void setExcess(@Nullable String why);

        /// Pauses replication for a second to wait for free space. The guest is not affected.
        void await(BlockException noSpace) throws IOException;
    }

    private final RetentionPolicy policy;
    private final LocalDirectory directory;
    private final Map<String, Account> accounts = new ConcurrentSkipListMap<>();

    /// The bytes written since the limit was last checked.
    private final AtomicLong uncheckedBytes = new AtomicLong();

    /// Serialises deletions, so that one shortage is paid for once. Writes that have space do not take it.
    private final ReentrantLock deleting = new ReentrantLock(true);

    /// The bytes freed for each machine that it has not used yet, while the reserve is in use. Some file systems
    /// report freed space only seconds later.
    private final Map<String, Long> credits = new ConcurrentSkipListMap<>();

    /// The size of all journals after the last deletion for a failed write. Guarded by `deleting`.
    private long bytesAfterFailure = -1;

    /// The size that each journal could have when the limit was last checked.
    private volatile long share = Long.MAX_VALUE;

    public HistoryKeeper(RetentionPolicy policy, LocalDirectory directory) {
        this.policy = policy;
        this.directory = directory;
    }

    /// Adds the account of a machine that has been opened.
    public void add(Account account) {
        accounts.put(account.name, account);
    }

    /// Deletes recovery points to meet `--space`, and notes the journals that still exceed their share.
    public void meetLimit() {
        deleting.lock();
        try {
            uncheckedBytes.set(0);
            policy.meetLimit(limitedUsages()).forEach((name, bytes) -> deleteEarly(name, bytes, EXCEEDED));
            List<Usage> all = limitedUsages();
            share = policy.share(all);
            all.forEach(each -> account(each.machine()).setExcess(exceedsShare(each)));
        } finally {
            deleting.unlock();
        }
    }

    /// Whether a journal would exceed its share even without its deletable points.
    private boolean exceedsShare(Usage usage) {
        return usage.journalBytes() - usage.deletableBytes() > share;
    }

    private long deleteEarly(String machine, long bytes, String cause) {
        List<StartPoint> gone = new ArrayList<>();
        long freed = account(machine).delete(bytes, gone);
        account(machine).reportDeleted(gone, cause);
        return freed;
    }

    private Account account(String machine) {
        return Objects.requireNonNull(accounts.get(machine));
    }

    private List<Usage> usages() {
        return accounts.values().stream().map(Account::usage).toList();
    }

    private List<Usage> limitedUsages() {
        return accounts.values().stream().map(Account::limitedUsage).toList();
    }

    private long journalBytes() {
        return usages().stream().mapToLong(Usage::journalBytes).sum();
    }

    private Drive drive() {
        return new Drive(directory.usableBytes(), directory.totalBytes());
    }

    /// The space of one machine.
    public final class Account implements Replica.SpaceHandler {
        private final String name;
        private final Supplier<Journal> journal;
        private final Listener progress;
        private final AtomicLong recentBytes = new AtomicLong();
        private final AtomicLong firstSyncBytes = new AtomicLong();
        private volatile long writeNanos = Time.nanos() - INTERVAL.toNanos();

        /// Since when the journal cannot shrink to its share, or null.
        private volatile @Nullable Long excessNanos;

        private volatile Predicate<Segment> isKept = _ -> false;
        private volatile Predicate<Segment> isHeld = _ -> false;
        private volatile BooleanSupplier isFrozen = () -> false;

        public Account(String name, Supplier<Journal> journal, Listener progress) {
            this.name = name;
            this.journal = journal;
            this.progress = progress;
        }

        /// Sets the exceptions to the policy.
        ///
        /// @param kept tests for the [KeptPoints], and for the last point of each removed volume
        /// @param held tests for those of them that stay on a full drive
        /// @param frozen whether no point may be deleted, because an agent waits for the operator's consent
        public void setExceptions(Predicate<Segment> kept, Predicate<Segment> held, BooleanSupplier frozen) {
            isKept = kept;
            isHeld = held;
            isFrozen = frozen;
        }

        /// Deletes expired points and thins old ones. Called once in each [#INTERVAL].
        ///
        /// @param time gives the time of a segment's point
        /// @param isUndated whether that time is only an upper bound, so that the point is not thinned
        public void maintain(Function<Segment, Instant> time, Predicate<Segment> isUndated) {
            recentBytes.addAndGet(-recentBytes.get() / Duration.ofHours(1).dividedBy(INTERVAL));
            if (isFrozen.getAsBoolean()) {
                return;
            }
            Journal history = journal.get();
            // Thousands of points can expire at once, so the lock is released after each.
            for (long freed = 1; freed > 0; ) {
                deleting.lock();
                try {
                    freed = delete(Math.min(1, policy.expiredBytes(history.segments(), time)), new ArrayList<>());
                } finally {
                    deleting.unlock();
                }
            }
            Predicate<Segment> remains = isUndated.or(isKept).or(history::isPinned);
            RetentionPolicy.merges(history.segments(), time, remains).forEach(this::merge);
            // The last check of the limit may have found a pin that has ended since.
            if (exceedsShare(limitedUsage())) {
                shrinkBehindKeptPoints();
            }
        }

        /// Frees half of the share, so that the growing segment after a kept point is rewritten rarely.
        private void shrinkBehindKeptPoints() {
            List<Segment> all = journal.get().segments();
            long bytes = limitedUsage().journalBytes() - share / 2;
            for (List<Segment> group : RetentionPolicy.mergesForSpace(
                    all, RetentionPolicy.exempt(all, isKept), journal.get()::isPinned, bytes)) {
                deleteBeforeKeptPoints();
                merge(group);
                List<StartPoint> gone = Journal.withPoints(group.subList(1, group.size())).stream()
                        .filter(it -> !journal.get().segments().contains(it))
                        .map(PointCatalog::start)
                        .toList();
                reportDeleted(gone, EXCEEDED);
            }
        }

        /// Deletes the points that precede the kept ones, which must not outlast later points.
        private void deleteBeforeKeptPoints() {
            deleting.lock();
            try {
                long _ = deleteEarly(name, limitedUsage().deletableBytes(), EXCEEDED);
            } finally {
                deleting.unlock();
            }
        }

        private void merge(List<Segment> group) {
            try {
                if (drive().fits(group.stream().mapToLong(Segment::bytes).sum(), 2)) {
                    journal.get().merge(group);
                }
            } catch (IOException e) {
                LOG.warn("{}: cannot thin old recovery points: {}", name, e.getMessage());
            }
        }

        private void reportDeleted(List<StartPoint> gone, String cause) {
            deleting.lock();
            try {
                if (!gone.isEmpty()) {
                    progress.deletedEarly(gone, cause);
                }
            } finally {
                deleting.unlock();
            }
        }

        @Override
        public void admit(long bytes) throws IOException {
            if (uncheckedBytes.addAndGet(bytes) > policy.spaceBytes() / 16) {
                meetLimit();
            }
            // An unpinned journal is not paused, because only its next recovery point lets it shrink.
            for (Long since = excessNanos; since != null && !isRecent(since) && isPinned(); since = excessNanos) {
                await(new BlockException(Kind.NO_SPACE, describeExcess()));
            }
            while (!tryAdmit(bytes, !journal.get().needsBeforeImages())) {
                await(new BlockException(
                        Kind.NO_SPACE,
                        "the hub's disk is full, except for a reserve" + (isPinned() ? ", and " + PINNED : "")));
            }
        }

        @Override
        public boolean tryAdmit(long bytes, boolean isOwn) {
            if (drive().fits(bytes, 1)) {
                credits.clear();
            } else if (!pay(bytes, isOwn, false)) {
                return false;
            }
            (journal.get().needsBeforeImages() ? recentBytes : firstSyncBytes).addAndGet(bytes);
            writeNanos = Time.nanos();
            return true;
        }

        @Override
        public boolean free(long bytes) {
            return pay(bytes, !journal.get().needsBeforeImages(), true);
        }

        @Override
        public void await(BlockException noSpace) throws IOException {
            progress.await(noSpace);
        }

        /// Finds space for a write, and returns whether to attempt it.
        private boolean pay(long bytes, boolean isOwn, boolean hasFailed) {
            deleting.lock();
            try {
                long credit = credits.getOrDefault(name, 0L);
                if (!hasFailed && credit >= bytes) {
                    credits.put(name, credit - bytes);
                    return true;
                }
                // A deletion that has let nothing be written is not repeated.
                if (hasFailed && journalBytes() == bytesAfterFailure) {
                    return false;
                }
                Drive drive = hasFailed ? new Drive(0, directory.totalBytes()) : drive();
                Decision decision = RetentionPolicy.admit(usages(), usage(), bytes, isOwn, drive);
                if (decision.payer() == null) {
                    return !hasFailed && decision.isAdmitted();
                }
                credits.put(name, deleteEarly(decision.payer(), decision.bytes(), "the hub's disk was full") - bytes);
                bytesAfterFailure = hasFailed ? journalBytes() : -1;
                return true;
            } finally {
                deleting.unlock();
            }
        }

        /// Deletes the oldest points until some bytes are free, adds them to `gone`, and returns the bytes freed.
        private long delete(long bytes, List<StartPoint> gone) {
            long freed = 0;
            while (freed < bytes
                    && RetentionPolicy.deletableBytes(journal.get().segments(), journal.get()::isPinned) > 0) {
                StartPoint oldest = journal.get().segments().getFirst().start();
                long size = journal.get().dropOldest();
                if (size == 0) {
                    break;
                }
                if (oldest != null) {
                    gone.add(oldest);
                }
                freed += size;
            }
            return freed;
        }

        /// Returns the use of the drive. A full drive costs kept points too, unless they are held.
        private Usage usage() {
            return usage(_ -> false, isHeld);
        }

        /// Returns the use of `--space`.
        private Usage limitedUsage() {
            return usage(isKept, isKept);
        }

        private Usage usage(Predicate<Segment> isExempt, Predicate<Segment> stays) {
            Journal history = journal.get();
            List<Segment> all = history.segments();
            long exempt = RetentionPolicy.exempt(all, isExempt).stream()
                    .mapToLong(Segment::bytes)
                    .sum();
            long deletable =
                    isFrozen.getAsBoolean() ? 0 : RetentionPolicy.deletableBytes(all, stays.or(history::isPinned));
            long recent = (history.needsBeforeImages() ? recentBytes : firstSyncBytes).get();
            return new Usage(name, history.bytes() - exempt, deletable, recent, isRecent(writeNanos));
        }

        private boolean isPinned() {
            return journal.get().segments().stream().anyMatch(journal.get()::isPinned);
        }

        private static boolean isRecent(long nanos) {
            return Time.nanos() - nanos < INTERVAL.toNanos();
        }

        private void setExcess(boolean hasExcess) {
            excessNanos = hasExcess ? Objects.requireNonNullElse(excessNanos, Time.nanos()) : null;
            progress.setExcess(hasExcess ? describeExcess() : null);
        }

        private String describeExcess() {
            return "its journal exceeds its share of --space, because "
                    + (isPinned()
                            ? PINNED + ". End that use, or raise --space"
                            : "it keeps its last recovery point, or the last one before a disk was compared or removed");
        }
    }
}
