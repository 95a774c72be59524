package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.ExportClient;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.SameConnection;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.Participant;
import dev.lockstep.block.quorum.state.RegionSet;
import dev.lockstep.block.quorum.state.Roster;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateExtension;
import dev.lockstep.block.quorum.state.StateRecord;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// One child of a quorum, whether it is open or not.
public final class Voter extends Participant {
    private static final Duration LOG_INTERVAL = Duration.ofMinutes(1);

    public final ChildSource source;
    public final AtomicLong faults = new AtomicLong();
    public final AtomicLong repairedBytes = new AtomicLong();
    /// The fields from here to `hasStaleCache` are stored; see [StateRecord.Entry].
    public volatile long id = UUID.randomUUID().getLeastSignificantBits();

    public volatile ChildImage image;
    public volatile long stored;
    public volatile long length;
    public volatile boolean wasAdmitted;

    /// Whether a flush has failed since the child was in sync. Linux then still returns the lost data from its cache.
    volatile boolean hasStaleCache;

    /// The member whose place the child takes once it has been filled. Until then it counts for no threshold.
    /// It is stored, as `former` is; see [StateExtension.Succession].
    public volatile @Nullable Voter replaces;

    public volatile List<ChildImage> former = List.of();

    /// Whether the child becomes a further member once it has been filled. Until then it counts for no threshold.
    public volatile boolean isJoining;

    /// Whether a start command may lack the child, so that the state has its definition.
    public volatile boolean isAdded;

    /// Whether the record already omits this child, which is being replaced or removed. Until that record is
    /// stored, this child is still the member.
    public volatile boolean isLeaving;

    /// The copy of the checksums in its state file.
    public final ChecksumCopy checksums = new ChecksumCopy(this, () -> this.copy);

    /// Whether its data is encrypted on this host or by its server.
    public volatile boolean isEncrypted;

    /// The average time of its latest reads for clients; 0 before the first.
    volatile long readNanos;

    /// The site of the image when it was last opened; null if it has none.
    public volatile @Nullable ImageSite site;

    /// See [ImageSite.Report]; empty without a site.
    public volatile String handle = "";

    /// Whether a format caches tables above an export that reconnects; see [ChildSource#pinExport].
    public volatile boolean isPinned;

    /// Set by each request, and cleared by the upkeep.
    public volatile boolean wasAsked;

    /// The last error that did not concern just one range; null once the child works again.
    public volatile @Nullable BlockException failure;

    /// In how many unsettled bytes the last verification found it different. Only a read-only quorum leaves any.
    public volatile long unsettledBytes;

    /// Whether the open file is no longer found under its name.
    public volatile boolean isDisplaced;

    /// Whether the child is open and has been recognised.
    public volatile boolean isAttached;

    /// Whether the child is offline because the image at its place may belong to something else.
    public volatile boolean isForeign;

    /// Whether the quorum has started without the only state that could show newer writes on this child.
    public volatile boolean mayBeAhead;

    /// The first difference for which the child was last rejected; -1 if it has been admitted since.
    public volatile long differsAt = -1;

    /// The [System#nanoTime] before which the upkeep does not close the child again to reopen it.
    public volatile long nextReopenNanos = System.nanoTime();

    /// The copy of the state beside the child.
    public volatile @Nullable StateCopy copy;

    // The lock of the [Ledger] guards the fields from here to `lostAt`. All ranges are in bytes.

    /// Where the child may lack a write.
    public final RegionSet missed = new RegionSet();

    /// Where the child was outvoted or could not be read.
    public final RangeSet damaged = new RangeSet();

    /// The writes that no flush has begun to cover, and then those of each flush or durable write in flight.
    public final List<RegionSet> unflushed = new ArrayList<>(List.of(new RegionSet()));

    /// Null unless `missed` only stands for a comparison that is due. It then has the writes that were really missed.
    /// Any other difference is a fault of the child.
    public @Nullable RegionSet excused;

    /// The number of writes that it has missed since it was in sync.
    int misses;

    /// Whether the history has counted a write that the child has missed since it was last admitted.
    boolean hasMissedWrite;

    /// See [Ledger#setbacks].
    long setbacks;

    /// The value of [FlushTracker#losses] after it last lost its unflushed writes.
    volatile long lostAt;

    private volatile OpenChild child;
    private volatile BlockDevice device;
    private volatile @Nullable Abortable remote;
    private volatile long checkedReconnections;
    private volatile boolean isWriteOnly;
    private volatile boolean isWindow;
    private volatile long nextLogNanos = System.nanoTime();

    public Voter(ChildSource source) {
        this.source = source;
        image = new ChildImage(placeOf(source), FileVersion.UNKNOWN);
        offline = new BlockException(Kind.GONE, source.name() + " is not open");
        device = new NullDevice(0, Duration.ZERO, false);
        child = new OpenChild(source.name(), new Gate(device));
    }

    /// Takes over an entry of the record, before the quorum is in use.
    public void load(StateRecord.Entry entry) {
        id = entry.id() == 0 ? id : entry.id();
        image = entry.image();
        stored = entry.stored();
        length = entry.length();
        wasAdmitted = entry.wasAdmitted();
        hasStaleCache = entry.hasStaleCache();
        missed.addAll(entry.missed());
        damaged.addAll(entry.damaged());
        excused = entry.excused() == null ? null : RegionSet.copyOf(entry.excused());
    }

    /// Returns the child's part of the record, unless it was there from the beginning.
    Optional<StateExtension.Succession> succession(Roster roster) {
        Voter old = isJoining && roster.joiningThreshold() != 0 ? this : replaces;
        return old == null && former.isEmpty() && !isAdded
                ? Optional.empty()
                : Optional.of(new StateExtension.Succession(
                        id, old == null || old.isLeaving ? 0 : old.id, former, source.definition()));
    }

    /// Returns the images that have had the child's place, with its own as the last.
    public List<ChildImage> imagesOfPlace() {
        var own = new ChildImage(placeOf(source), image.version().withoutTime());
        return Stream.concat(former.stream(), Stream.of(own)).toList();
    }

    public static String placeOf(ChildSource source) {
        Path file = source.file();
        return file == null ? source.name() : file.toAbsolutePath().normalize().toString();
    }

    public OpenChild child() {
        return child;
    }

    public void use(OpenChild opened) {
        child = opened;
        device = opened.gate().device();
        isWriteOnly = opened.gate().isWriteOnly();
        remote = isWriteOnly ? null : source.remote();
        isWindow = source.isWindow();
        checkedReconnections = reconnections();
    }

    /// Takes the child into use, as it was after a number of [#reconnections].
    public void attach(long reconnections) {
        checkedReconnections = reconnections;
        differsAt = -1;
        isForeign = false;
        isDisplaced = false;
        mayBeAhead = false;
        failure = null;
        isAttached = true;
        offline = null;
    }

    public void detach(BlockException cause) {
        offline = cause;
        isAttached = false;
        isForeign = false;
    }

    /// Whether the child has reconnected by itself since [#use]. Its answers do not count until it has been checked.
    public boolean hasReconnected() {
        return isOnline() && reconnections() != checkedReconnections;
    }

    /// Runs a write, unless it would reach a disk that has not been checked since a reconnect.
    void change(IoAction<IOException> write) throws IOException {
        if (hasReconnected()) {
            throw new BlockException(Kind.GONE, this + " has reconnected");
        }
        onCheckedConnection(write);
    }

    /// Runs requests that fail instead of reaching a connection that has not been checked.
    <X extends Exception> void onCheckedConnection(IoAction<X> write) throws X {
        if (remote == null) {
            write.run();
        } else {
            long checked = checkedReconnections;
            SameConnection.run(() -> reconnections() != checked, write);
        }
    }

    /// Returns the export that the child was last connected to, or null unless it is a whole export.
    public @Nullable ExportIdentity export() {
        return remote instanceof ExportClient known && !isWindow ? known.exportIdentity() : null;
    }

    public long reconnections() {
        Abortable known = remote;
        return known == null ? 0 : known.reconnections();
    }

    /// Whether two children are known to be the whole of one file or export.
    public boolean hasStorageOf(Voter other) {
        ExportIdentity export = export();
        return (!isWindow && !other.isWindow && !handle.isEmpty() && handle.equals(other.handle))
                || (export != null && export.isSame(other.export()));
    }

    public boolean isRemote() {
        return remote != null;
    }

    /// Returns why a remote child has no connection, or null.
    public @Nullable BlockException disconnection() {
        Abortable known = remote;
        return known == null ? null : known.disconnection();
    }

    /// Whether the child is a member that another program may have written. The caller holds the ledger's lock.
    boolean isChanged() {
        return wasAdmitted && excused != null;
    }

    /// Whether a graph change has put another device behind the gate since [#use].
    public boolean isRedirected() {
        return isAttached && !device.equals(child.gate().device());
    }

    public Gate gate() {
        return child.gate();
    }

    /// Whether the child is online, and is still the device that was checked.
    public boolean isReady() {
        return isOnline() && !isRedirected();
    }

    /// Whether the child is online, and has not failed as a whole.
    public boolean isWorking() {
        return isOnline() && failure == null;
    }

    /// Whether the child is connected, and no other server can have taken it over.
    public boolean isInTouch() {
        StateCopy state = copy;
        return isOnline() && disconnection() == null && !hasReconnected() && (state == null || state.isLeased());
    }

    /// Adds the time of a read to the average.
    public void noteRead(long nanos) {
        long before = readNanos;
        readNanos = before == 0 ? nanos : (3 * before + nanos) / 4;
    }

    /// Whether the child is not the new one of a replacement or an addition in progress.
    public boolean isMember() {
        return replaces == null && !isJoining;
    }

    @Override
    public boolean counts() {
        return isMember() && !isWriteOnly;
    }

    /// Whether the other working children have all the good data of this one.
    public boolean isDispensable(Ledger ledger) {
        return ledger.query(() -> ledger.lackedBy(
                        it -> !it.equals(this) && it.isWorking(),
                        RangeSet.of(0, ledger.size()).without(missed).without(damaged))
                .isEmpty());
    }

    public boolean isCalled(String name) {
        return name.equals(source.name())
                || name.equals(child.node())
                || name.equals(child.gate().description())
                || Path.of(name).toAbsolutePath().normalize().toString().equals(placeOf(source));
    }

    @Override
    public boolean isWriteOnly() {
        return isWriteOnly;
    }

    /// Counts a fault, and logs it unless another was logged within the last minute.
    public void report(String fault) {
        long count = faults.incrementAndGet();
        if (System.nanoTime() - nextLogNanos >= 0) {
            nextLogNanos = System.nanoTime() + LOG_INTERVAL.toNanos();
            ChildIo.LOG.warn(
                    "quorum child {} {}{}",
                    isAttached ? child.gate().description() : this,
                    fault,
                    count == 1 ? "" : " (%d faults so far)".formatted(count));
        }
    }

    /// Logs the end of a fault, and lets the next one be logged at once.
    void reportInSync() {
        nextLogNanos = System.nanoTime();
        ChildIo.LOG.info("quorum child {} is in sync", this);
    }

    @Override
    public String toString() {
        return source.name();
    }
}
