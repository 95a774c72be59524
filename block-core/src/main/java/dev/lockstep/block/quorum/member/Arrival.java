package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.file.ImageSite.Report;
import dev.lockstep.block.file.ImageSite.Trait;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.Participant;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.Voter;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What was found when a child was opened.
///
/// @param image as it was before it was opened, since a format may write then
/// @param failure why it could not be opened; null if it is open
/// @param isBlank whether it reports no data; false in a quorum without a state
/// @param isUnwritten whether it is a LUKS image without data, which reads as random bytes
/// @param reconnections the child's count when it was examined
/// @param copy the place for the state beside it; null if there is none
/// @param state what that file holds
public record Arrival(
        Voter voter,
        ChildImage image,
        @Nullable BlockException failure,
        boolean isBlank,
        boolean isUnwritten,
        long reconnections,
        @Nullable StateCopy copy,
        StateCopy.Contents state) {
    private static final long POLL_NANOS = 20_000_000;

    /// Opens the children at a start, and fails unless they reach the threshold. It waits without a limit for as many
    /// as the threshold needs.
    static List<Arrival> openAll(ChildIo io, List<Voter> children) throws BlockException {
        Arrival[] found = new Arrival[children.size()];
        AtomicInteger needed = new AtomicInteger(io.settings.threshold());
        Queue<Voter> waiting = new ConcurrentLinkedQueue<>(children);
        Function<Boolean, IoConsumer<Voter, BlockException>> opener = mayHang -> child -> {
            Arrival arrival = open(io, child, mayHang);
            found[children.indexOf(child)] = arrival;
            if (arrival.failure == null) {
                needed.addAndGet(child.isMember() ? -1 : 0);
            } else if (FileErrors.isLockConflict(arrival.failure) && child.isMember()) {
                throw arrival.failure;
            } else if (mayHang && arrival.failure.kind() == Kind.TIMEOUT) {
                return;
            }
            waiting.remove(child);
        };
        if (children.size() > needed.get()) {
            BackgroundCall.runEach(children, io.settings.ioTimeout(), opener.apply(true));
        }
        while (needed.get() > 0) {
            waiting.removeIf(it -> !it.isMember());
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
        AtomicReference<Arrival> found = new AtomicReference<>();
        IoAction<IOException> opening = () -> {
            Report before = inspectFile(voter);
            voter.use(voter.source.open());
            found.set(examine(io, voter, before));
        };
        try {
            if (mayHang) {
                voter.probeOpening(Voter.placeOf(voter.source), io.settings.ioTimeout(), opening);
            } else {
                opening.run();
            }
        } catch (IOException e) {
            // The state beside a local image may be readable although the image is not.
            ImageSite site = voter.source.file() == null ? null : voter.source.site();
            StateCopy copy = io.settings.keepsState() ? new StateCopy(site, voter.toString()) : null;
            BlockException failure = Participant.asBlockException(e);
            voter.detach(failure);
            var missing = new Arrival(voter, voter.image, failure, false, false, 0, copy, StateCopy.Contents.NONE);
            return site == null || voter.isHung() ? missing : missing.withState(io);
        }
        return Objects.requireNonNull(found.get()).withState(io);
    }

    /// Examines a child that has stayed open, but now leads to a new connection or to another image.
    static Arrival reexamine(ChildIo io, Voter voter) throws BlockException {
        AtomicReference<Arrival> found = new AtomicReference<>();
        voter.probe(io.settings.ioTimeout(), () -> found.set(examine(io, voter, Report.NOTHING)));
        return Objects.requireNonNull(found.get()).withState(io);
    }

    /// Returns what is at a local child's place, and nothing for a remote one. The call may hang.
    private static Report inspectFile(Voter voter) {
        ImageSite site = voter.source.file() == null ? null : voter.source.site();
        try {
            return site == null ? Report.NOTHING : site.inspect(false);
        } catch (IOException _) {
            return Report.NOTHING;
        }
    }

    /// Returns the identities of those of some unopened children that are on this host, and respond.
    static List<FileVersion> inspectFiles(ChildIo io, List<Voter> children) {
        Queue<FileVersion> found = new ConcurrentLinkedQueue<>();
        for (Voter child : children) {
            // A file that hangs costs its time-out when it is opened.
            boolean _ = FileCalls.testWithin(
                    child, briefTimeout(io), () -> found.add(inspectFile(child).version()));
        }
        return found.stream().filter(it -> !it.identity().isEmpty()).toList();
    }

    /// A tenth of the time-out. [Duration#dividedBy(long)] would initialize `BigDecimal`, which slows the start.
    private static Duration briefTimeout(ChildIo io) {
        return Duration.ofNanos(io.settings.ioTimeout().toNanos() / 10);
    }

    /// Returns the records of those of some unopened children that are on this host, and respond.
    static List<StateRecord> readLocalRecords(ChildIo io, List<ChildSource> children) {
        Queue<StateRecord> found = new ConcurrentLinkedQueue<>();
        for (ChildSource child : children) {
            ImageSite site = child.file() == null ? null : child.site();
            if (site != null) {
                boolean _ = FileCalls.testWithin(child, briefTimeout(io), () -> {
                    try {
                        StateRecord record = new StateCopy(site, "").read().record();
                        return record != null && found.add(record);
                    } catch (IOException _) {
                        return false;
                    }
                });
            }
        }
        return List.copyOf(found);
    }

    /// Whether a local child's file is still found under its name. The call may hang.
    public static boolean isInPlace(Voter voter) {
        Report found = inspectFile(voter);
        return !found.handle().isEmpty()
                && found.version().identity().equals(voter.image.version().identity());
    }

    /// @param before what was at the child's place before it was opened, if that is known
    private static Arrival examine(ChildIo io, Voter voter, Report before) throws IOException {
        long reconnections = voter.reconnections();
        ImageSite site = voter.isWriteOnly() ? null : voter.source.site();
        Report report = site == null ? Report.NOTHING : before.equals(Report.NOTHING) ? site.inspect(false) : before;
        voter.isPinned = !voter.isWriteOnly() && voter.source.pinExport(io, voter, report.version());
        voter.site = site;
        voter.handle = report.handle();
        voter.isEncrypted = voter.source.isEncrypted() || report.has(Trait.ENCRYPTED);
        StateCopy copy =
                io.settings.keepsState() && report.has(Trait.STATE) ? new StateCopy(site, voter.toString()) : null;
        if (copy != null) {
            copy.holdsChecksums = report.has(Trait.CHECKSUMS) && !voter.isEncrypted;
        }
        Gate gate = voter.gate();
        Gate encrypted = voter.source.encryptedFile();
        return new Arrival(
                voter,
                new ChildImage(Voter.placeOf(voter.source), report.version()),
                null,
                io.settings.keepsState() && !voter.isWriteOnly() && ExtentLimit.firstData(gate, 0) == gate.size(),
                encrypted != null
                        && ExtentLimit.firstData(encrypted, encrypted.size() - gate.size()) == encrypted.size(),
                reconnections,
                copy,
                StateCopy.Contents.NONE);
    }

    private Arrival withState(ChildIo io) throws BlockException {
        return copy == null
                ? this
                : new Arrival(voter, image, failure, isBlank, isUnwritten, reconnections, copy, readState(io, copy));
    }

    /// Reads a state file. One that cannot be read counts as empty, unless it is the only one.
    static StateCopy.Contents readState(ChildIo io, StateCopy copy) throws BlockException {
        AtomicReference<StateCopy.Contents> contents = new AtomicReference<>();
        try {
            copy.probe(io.settings.ioTimeout(), () -> contents.set(copy.read()));
            return Objects.requireNonNull(contents.get());
        } catch (BlockException e) {
            if (e.kind() == Kind.UNSUPPORTED || copy.equals(io.store.named)) {
                String advice = e.kind() == Kind.INVALID ? "; name another file with `state`" : "";
                throw io.invalid("cannot read the state file %s: %s%s".formatted(copy, e.getMessage(), advice));
            }
            if (!io.store.isStarted()) {
                ChildIo.LOG.warn("cannot read the quorum's state file {}: {}", copy, e.getMessage());
            }
            return StateCopy.Contents.NONE;
        }
    }

    Arrival requireOpen() throws BlockException {
        if (failure != null) {
            throw failure;
        }
        return this;
    }

    boolean isOpen() {
        return failure == null;
    }

    /// Whether the record gives the child a state file, which was not found.
    boolean lacksState() {
        return voter.copy != null && state.record() == null;
    }

    long size() {
        return voter.gate().size();
    }

    /// Whether the image is larger than a disk. The surplus of a block device or an export does not count.
    boolean exceeds(long diskBytes) {
        return size() > diskBytes && !QuorumSize.isFixed(voter);
    }

    /// Whether the state file beside the image lists it as an unmodified member. A child that was removed may have
    /// found another use since. Before version 3, it may only be known to have missed everything.
    boolean isDescribedByItsState() {
        StateRecord own = state.record();
        return own != null
                && !own.excluded().contains(image.digest())
                && own.children().stream()
                        .filter(it -> it.id() != 0 || it.missed().count() < own.size())
                        .map(it -> it.image().version().compare(image.version()))
                        .anyMatch(it -> it == FileVersion.Change.SAME || it == FileVersion.Change.COPIED);
    }
}
