package dev.lockstep.block.quorum;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.Admission.Claim;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// What was found when a child was opened.
///
/// @param image as it was before it was opened, since a format may write then
/// @param failure why it could not be opened; null if it is open
/// @param isBlank whether it has no data
/// @param isUnwritten whether it is a LUKS image without data, which reads as random bytes
/// @param copy the place for the state beside it; null if there is none
/// @param state what that file holds
record Arrival(
        Voter voter,
        Voter.Image image,
        @Nullable BlockException failure,
        boolean isBlank,
        boolean isUnwritten,
        @Nullable StateCopy copy,
        StateCopy.Contents state) {
    private static final Logger LOG = LoggerFactory.getLogger(QuorumDevice.class);
    private static final long POLL_NANOS = 20_000_000;

    /// Opens the children at a start, and fails unless they reach the threshold. It waits without a limit for as many
    /// as the threshold needs.
    static List<Arrival> openAll(ChildIo io, List<Voter> children) throws BlockException {
        Arrival[] found = new Arrival[children.size()];
        AtomicInteger needed = new AtomicInteger(io.settings.threshold());
        Queue<Voter> waiting = new ConcurrentLinkedQueue<>(children);
        Function<Boolean, AbandonableCalls.Action<Voter>> opener = mayHang -> child -> {
            Arrival arrival = open(io, child, mayHang);
            found[children.indexOf(child)] = arrival;
            if (arrival.failure == null) {
                needed.decrementAndGet();
            } else if (FileErrors.isLockConflict(arrival.failure)) {
                throw arrival.failure;
            } else if (mayHang && arrival.failure.kind() == Kind.TIMEOUT) {
                return;
            }
            waiting.remove(child);
        };
        if (children.size() > needed.get()) {
            AbandonableCalls.overlapIfSlow(children, io.settings.ioTimeout(), opener.apply(true));
        }
        while (needed.get() > 0) {
            Optional<Voter> next = waiting.stream().filter(it -> !it.isHung()).findFirst();
            if (waiting.size() < needed.get()) {
                throw Stream.of(found)
                        .flatMap(it -> Stream.ofNullable(it.failure))
                        .findFirst()
                        .orElseThrow();
            } else if (next.isPresent()) {
                opener.apply(false).run(next.get());
            } else {
                LockSupport.parkNanos(POLL_NANOS);
            }
        }
        return List.of(found);
    }

    /// Opens a child, which stays offline.
    ///
    /// @param mayHang whether to stop waiting after the time-out
    /// @throws BlockException if a later release has written its state
    static Arrival open(ChildIo io, Voter voter, boolean mayHang) throws BlockException {
        AtomicReference<Voter.Image> image = new AtomicReference<>(voter.image);
        AtomicBoolean isUnwritten = new AtomicBoolean();
        AtomicBoolean isBlank = new AtomicBoolean();
        AtomicReference<@Nullable StateCopy> place = new AtomicReference<>();
        Participant.Probe opening = () -> {
            Voter.Image before = identify(voter);
            voter.use(voter.source.open());
            image.set(voter.source.file() == null ? identify(voter) : before);
            isBlank.set(io.settings.keepsState() && isBlank(voter.child().gate(), 0));
            Gate encrypted = voter.source.encryptedFile();
            isUnwritten.set(encrypted != null
                    && isBlank(
                            encrypted, encrypted.size() - voter.child().gate().size()));
            place.set(placeForState(io, voter, true));
        };
        BlockException failure = null;
        try {
            if (mayHang) {
                voter.probeOpening(Voter.placeOf(voter.source), io.settings.ioTimeout(), opening);
            } else {
                opening.run();
            }
        } catch (IOException e) {
            failure = Participant.asBlockException(e);
        }
        StateCopy copy = failure == null ? place.get() : placeForState(io, voter, false);
        StateCopy.Contents state = copy == null || voter.isHung() ? StateCopy.Contents.NONE : readState(io, copy);
        return new Arrival(
                voter, Objects.requireNonNull(image.get()), failure, isBlank.get(), isUnwritten.get(), copy, state);
    }

    /// Replaces the recorded image with an empty one if it is too damaged to open, and no data is needed from it.
    Arrival orRecreated(ChildIo io) throws BlockException {
        BlockException cause = failure;
        if (cause == null
                || (cause.kind() != Kind.CORRUPT && cause.kind() != Kind.INVALID)
                || !io.settings.writes()
                || voter.source.file() == null
                || !voter.isDispensable(io.ledger)) {
            return this;
        }
        AtomicBoolean isNew = new AtomicBoolean();
        try {
            voter.probe(
                    io.settings.ioTimeout(),
                    () -> Participant.onPlatformThread(() -> isNew.set(
                            voter.image.isSame(identify(voter)) && voter.source.recreate(cause, io.ledger.size()))));
        } catch (BlockException e) {
            LOG.debug("cannot recreate {}", voter, e);
        }
        return isNew.get() ? open(io, voter, true) : this;
    }

    /// Returns what is at a child's place now. It may hang.
    static Voter.Image identify(Voter voter) throws IOException {
        Path file = voter.source.file();
        return new Voter.Image(
                Voter.placeOf(voter.source),
                file == null ? voter.child().gate().description() : ImageIdentity.of(file),
                file != null && Files.isRegularFile(file)
                        ? Files.getLastModifiedTime(file).toString()
                        : "");
    }

    static @Nullable StateCopy placeForState(ChildIo io, Voter voter, boolean isOpen) {
        Path file = voter.source.file();
        if (!io.settings.keepsState()
                || file == null
                || voter.isWriteOnly()
                || (isOpen && !Files.isRegularFile(file))) {
            return null;
        }
        try {
            file = isOpen ? file.toRealPath() : file;
        } catch (IOException _) {
            // The file has just been deleted, which the upkeep reports.
        }
        return new StateCopy(Path.of(file + StateCopy.SUFFIX), io.store.decorator);
    }

    /// Reads a state file. One that cannot be read counts as empty, unless it is the only one.
    static StateCopy.Contents readState(ChildIo io, StateCopy copy) throws BlockException {
        AtomicReference<StateCopy.Contents> contents = new AtomicReference<>();
        try {
            copy.probe(io.settings.ioTimeout(), () -> Participant.onPlatformThread(() -> contents.set(copy.read())));
            return Objects.requireNonNull(contents.get());
        } catch (BlockException e) {
            if (e.kind() == Kind.UNSUPPORTED || copy.equals(io.store.named)) {
                throw io.invalid("cannot read the state file %s: %s".formatted(copy, e.getMessage()));
            }
            if (!io.store.isStarted()) {
                LOG.warn("cannot read the quorum's state file {}: {}", copy, e.getMessage());
            }
            return StateCopy.Contents.NONE;
        }
    }

    /// Whether a device reports no data from an offset on.
    static boolean isBlank(Gate gate, long from) {
        try {
            for (long at = from; at < gate.size(); ) {
                Extent extent = ExtentLimit.first(gate, at, gate.size() - at);
                if (extent.kind() == Extent.Kind.DATA) {
                    return false;
                }
                at = extent.end();
            }
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    boolean isOpen() {
        return failure == null;
    }

    long size() {
        return voter.child().gate().size();
    }

    /// Whether the image is larger than a disk. The surplus of a block device or an export does not count.
    boolean exceeds(long diskBytes) {
        return size() > diskBytes && !QuorumSize.isFixed(voter);
    }

    /// Whether a record lists this image, modified or not.
    boolean isListedIn(StateRecord record) {
        return isOpen() && record.children().stream().anyMatch(it -> it.image().isSame(image));
    }

    /// Whether only its name identifies the image.
    boolean isAnonymous() {
        return voter.source.file() == null || image.isAnonymous();
    }

    /// Whether the state file beside this image lists another.
    boolean hasStateOf(Voter.Image other) {
        StateRecord own = state.record();
        return own != null && own.children().stream().anyMatch(it -> it.image().isSame(other));
    }

    /// Whether this image may be another child that has other writes. Files on two NFS mounts can share an identity.
    private boolean mayBeSwappedWith(Voter other) {
        return !other.equals(voter)
                && !other.isAttached
                && other.image.identity().equals(image.identity())
                && !(voter.missed.isEmpty() && other.missed.isEmpty());
    }

    /// Returns what connects the open image with the child's entry in the state. The caller holds the ledger's lock.
    Claim claim(Ledger ledger) {
        Voter.Image recorded = voter.image;
        if (voter.source.isOwned()) {
            return recorded.isSame(image) ? Claim.IDENTIFIED : Claim.MODIFIED;
        }
        if (voter.rejected.equals(image.identity())) {
            return Claim.NAMED;
        }
        if (recorded.isSame(image)) {
            if (!recorded.matches(image)) {
                return Claim.MODIFIED;
            }
            if (isAnonymous()
                    || recorded.isAnonymous()
                    || !voter.unproven.isEmpty()
                    || ledger.voters().stream().anyMatch(this::mayBeSwappedWith)) {
                return Claim.NAMED;
            }
            return recorded.modified().isEmpty() ? Claim.IDENTIFIED : Claim.UNMODIFIED;
        }
        StateRecord own = state.record();
        if (own != null && isListedIn(own)) {
            // A child that was removed has missed everything, and may have found another use since.
            boolean wasLeftOut = own.children().stream()
                    .anyMatch(it -> it.image().matches(image)
                            && !it.rejected().equals(image.identity())
                            && it.missed().count() < own.size());
            return wasLeftOut ? Claim.EXPENDABLE : Claim.STRANGER;
        }
        boolean isCopy = hasStateOf(recorded) || (recorded.hasTimeOf(image) && recorded.hasFileNameOf(image));
        return isCopy && !isBlank && voter.missed.count() < ledger.size() ? Claim.NAMED : Claim.STRANGER;
    }
}
