package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.ExportClient;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.SameConnection;
import dev.lockstep.block.memory.NullDevice;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One child of a quorum, whether it is open or not.
final class Voter extends Participant {
    private static final Logger LOG = LoggerFactory.getLogger(QuorumDevice.class);
    private static final Duration LOG_INTERVAL = Duration.ofMinutes(1);

    /// What the quorum recognises a child by.
    ///
    /// @param place its absolute path, or its name
    /// @param identity see [ImageIdentity#of]; empty if the child has never been open
    /// @param modified the modification time of a regular file that is not in use; otherwise empty
    record Image(String place, String identity, String modified) {
        Image withModified(String time) {
            return new Image(place, identity, time);
        }

        /// Whether only the path identifies a device.
        boolean isAnonymous() {
            return identity.equals("disk " + place);
        }

        /// Whether `found` is this image. The path decides if a device has gained or lost its identity.
        boolean isSame(Image found) {
            return identity.equals(found.identity)
                    || ((isAnonymous() || (found.isAnonymous() && ImageIdentity.isOfDevice(identity)))
                            && place.equals(found.place));
        }

        /// Whether `found` is this image, unmodified.
        boolean matches(Image found) {
            return isSame(found) && (modified.isEmpty() || hasTimeOf(found));
        }

        /// Whether two images have the same modification time, as a faithful copy has.
        boolean hasTimeOf(Image other) {
            return !modified.isEmpty() && modified.equals(other.modified);
        }

        /// Returns a hash of the identity, which is stored.
        long digest() {
            return UUID.nameUUIDFromBytes(identity.getBytes(StandardCharsets.UTF_8))
                    .getLeastSignificantBits();
        }

        boolean hasFileNameOf(Image other) {
            return place.endsWith(other.place.replaceFirst(".*/", "/"));
        }
    }

    final ChildSource source;
    final AtomicLong faults = new AtomicLong();
    final AtomicLong repairedBytes = new AtomicLong();
    volatile Image image;

    /// The last error that did not concern just one range; null once the child works again.
    volatile @Nullable BlockException failure;

    /// In how many unsettled bytes the last verification found it different. Only a read-only quorum leaves any.
    volatile long unsettledBytes;

    /// Whether the open file is no longer found under its name.
    volatile boolean isDisplaced;

    /// Whether the child is open and has been recognised.
    volatile boolean isAttached;

    /// Null unless the child is being surveyed.
    volatile @Nullable Candidate candidate;

    /// Whether the child is offline because the image at its place may belong to something else.
    volatile boolean isForeign;

    /// Whether the quorum has started without the only state that could show newer writes on this child.
    volatile boolean mayBeAhead;

    /// Whether the image was larger than the disk, and modified by another program, when it was last opened.
    volatile boolean isExtended;

    /// The first difference for which the child was last rejected; -1 if it has been admitted since.
    volatile long differsAt = -1;

    /// The identity of an image that was rejected although it had the child's name; otherwise empty. Such an image
    /// is a stranger unless it has one of the contents in [#lastSeen].
    volatile String rejected = "";

    /// Some of the disk's contents when the child began to miss writes. Those that are not stale are durable on it.
    volatile List<Fingerprints.Fingerprint> lastSeen = List.of();

    /// Whether the child has never had a state file, and goes without one if that cannot be created.
    volatile boolean isCopyOptional;

    /// The [System#nanoTime] before which the upkeep does not close the child again to reopen it.
    volatile long nextReopenNanos = System.nanoTime();

    /// The copy of the state beside the child.
    volatile @Nullable StateCopy copy;

    // The lock of the [Ledger] guards the fields from here to `lostAt`. All ranges are in bytes.

    /// Where the child may lack a write.
    final RegionSet missed = new RegionSet();

    /// Where the child was outvoted or could not be read.
    final RangeSet damaged = new RangeSet();

    /// Where the child has not been found equal to the others since it was admitted without proof.
    final RangeSet unproven = new RangeSet();

    /// The writes that no flush has begun to cover, and then those of each flush in flight.
    final List<RegionSet> unflushed = new ArrayList<>(List.of(new RegionSet()));

    /// Whether the child was exchanged or modified, so that its data in `missed` may also be newer than the others'.
    boolean isChanged;

    /// The number of writes that it has missed since it was in sync.
    int misses;

    /// The value of [Ledger#losses] after it last lost its unflushed writes.
    long lostAt;

    private volatile QuorumChild child;
    private volatile BlockDevice device;
    private volatile @Nullable Abortable remote;
    private volatile long checkedReconnections;
    private volatile boolean isWriteOnly;
    private volatile boolean isWindow;
    private volatile long nextLogNanos = System.nanoTime();

    Voter(ChildSource source) {
        this.source = source;
        image = new Image(placeOf(source), "", "");
        offline = new BlockException(Kind.GONE, source.name() + " is not open");
        device = new NullDevice(0, Duration.ZERO, false);
        child = new QuorumChild(source.name(), new Gate(device));
    }

    static String placeOf(ChildSource source) {
        Path file = source.file();
        return file == null ? source.name() : file.toAbsolutePath().normalize().toString();
    }

    QuorumChild child() {
        return child;
    }

    void use(QuorumChild opened) {
        child = opened;
        device = opened.gate().device();
        isWriteOnly = opened.gate().isWriteOnly();
        remote = isWriteOnly ? null : source.remote();
        isWindow = source.isWindow();
        checkedReconnections = reconnections();
    }

    void detach(BlockException cause) {
        offline = cause;
        isAttached = false;
        isForeign = false;
        candidate = null;
    }

    /// Whether the child has reconnected by itself since [#use]. Its answers do not count until it has been checked.
    boolean hasReconnected() {
        return isOnline() && reconnections() != checkedReconnections;
    }

    /// Runs a write, unless it would reach a disk that has not been checked since a reconnect.
    void change(Probe write) throws IOException {
        if (remote == null) {
            write.run();
        } else if (hasReconnected()) {
            throw new BlockException(Kind.GONE, this + " has reconnected");
        } else {
            SameConnection.run(write::run);
        }
    }

    /// Returns the export that the child was last connected to, or null unless it is a whole export.
    @Nullable
    ExportIdentity export() {
        return remote instanceof ExportClient known && !isWindow ? known.exportIdentity() : null;
    }

    long reconnections() {
        Abortable known = remote;
        return known == null ? 0 : known.reconnections();
    }

    /// Whether a graph change has put another device behind the gate since [#use].
    boolean isRedirected() {
        return isAttached && !device.equals(child.gate().device());
    }

    Gate gate() {
        return child.gate();
    }

    /// Whether the child is online, and is still the device that was checked.
    boolean isReady() {
        return isOnline() && !isRedirected();
    }

    /// Whether the state expects the child to hold some of [#lastSeen].
    boolean hasLastSeenContents() {
        return !lastSeen.isEmpty() && lastSeen.stream().anyMatch(Fingerprints.Fingerprint::isPresent);
    }

    /// Whether the child has been admitted, or is being surveyed.
    boolean isInUse() {
        return isAttached || candidate != null;
    }

    boolean isDoubtful() {
        Candidate known = candidate;
        return known != null && known.isDoubtful();
    }

    /// Whether no identity would show that this child has exchanged its name with another.
    boolean isInterchangeable(Ledger ledger) {
        return ledger.voters().stream()
                .anyMatch(it -> !it.equals(this)
                        && ((isAnonymous() && it.isAnonymous()) || it.image.identity.equals(image.identity)));
    }

    /// Whether the other working children have all the good data of this one.
    boolean isDispensable(Ledger ledger) {
        return ledger.query(() -> {
            RangeSet disk = RangeSet.of(0, ledger.size());
            RangeSet needed = disk.without(missed).without(damaged);
            ledger.voters().stream()
                    .filter(it -> !it.equals(this) && it.isOnline() && it.failure == null)
                    .forEach(it -> needed.removeAll(disk.without(it.missed).without(it.damaged)));
            return needed.isEmpty();
        });
    }

    private boolean isAnonymous() {
        return source.file() == null || image.isAnonymous();
    }

    boolean isCalled(String name) {
        return name.equals(source.name())
                || name.equals(child.node())
                || name.equals(child.gate().description())
                || Path.of(name).toAbsolutePath().normalize().toString().equals(placeOf(source));
    }

    @Override
    boolean isWriteOnly() {
        return isWriteOnly;
    }

    /// Counts a fault, and logs it unless another was logged within the last minute.
    void report(String fault) {
        long count = faults.incrementAndGet();
        if (System.nanoTime() - nextLogNanos >= 0) {
            nextLogNanos = System.nanoTime() + LOG_INTERVAL.toNanos();
            LOG.warn(
                    "quorum child {} {}{}",
                    isAttached ? child.gate().description() : this,
                    fault,
                    count == 1 ? "" : " (%d faults so far)".formatted(count));
        }
    }

    /// Logs the end of a fault, and lets the next one be logged at once.
    void reportInSync() {
        nextLogNanos = System.nanoTime();
        LOG.info("quorum child {} is in sync", this);
    }

    @Override
    public String toString() {
        return source.name();
    }
}
