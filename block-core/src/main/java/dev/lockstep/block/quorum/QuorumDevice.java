package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Polling;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.bitmap.Bitmapped;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.graph.Redundant;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.member.QuorumSize;
import dev.lockstep.block.quorum.member.Reshaping;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Comparison.Repair;
import dev.lockstep.block.quorum.vote.FaultListener;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.ServerState;
import dev.lockstep.block.quorum.vote.Voter;
import dev.lockstep.scrub.ScrubSettings;
import dev.lockstep.scrub.ScrubStatus;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A device that keeps identical copies of a disk on several children. See the package description.
public final class QuorumDevice implements BlockDevice, Redundant, Resizable, Bitmapped {
    /// The maximum number of children. Each costs one virtual thread per request.
    public static final int CHILDREN_MAX = Membership.CHILDREN_MAX;

    private static final String REPLACING = "another child is being replaced or added; wait for that to end";

    private final QuorumOptions options;

    private final ChildIo io;
    private final Ledger ledger;
    private final Membership membership;
    private final QuorumReader reader;
    private final QuorumWriter writer;
    private final Repairer repairer;
    private final AtomicBoolean isClosed = new AtomicBoolean();
    private volatile @Nullable BlockException closeFailure;
    private volatile Consumer<QuorumEvent> listener;
    private final QuorumSize sizes;
    final Upkeep upkeep;

    /// Creates a quorum of children of equal size, which keeps its state in memory.
    ///
    /// @param listener receives events on the request's thread or in the background, and must not block
    /// @throws BlockException if the options are invalid for these children
    public QuorumDevice(String name, QuorumOptions options, List<QuorumChild> children, Consumer<QuorumEvent> listener)
            throws BlockException {
        this(
                name,
                QuorumSettings.withoutState(options),
                children.stream().<ChildSource>map(OwnedChild::new).toList(),
                listener,
                site -> site);
        startUpkeep();
    }

    /// Opens a quorum without starting its background work.
    ///
    /// @param serverSite lets a test put a faulty drive below the server's own state file
    QuorumDevice(
            String name,
            QuorumSettings settings,
            List<ChildSource> children,
            Consumer<QuorumEvent> listener,
            UnaryOperator<ImageSite> serverSite)
            throws BlockException {
        this.listener = listener;
        options = settings.options();
        Path state = settings.stateFile();
        Optional<Path> owner =
                children.stream().flatMap(it -> Stream.ofNullable(it.file())).findFirst();
        ImageSite named = state == null ? null : LocalSite.named(state, owner.orElse(state));
        io = new ChildIo(
                name, settings.forVote(), this::reportBad, new ServerState(settings.host(), named, serverSite));
        ledger = io.ledger;
        membership = new Membership(io);
        reader = new QuorumReader(io, membership, options.readPattern(), settings.usualPolicy());
        writer = new QuorumWriter(io, membership, reader, event -> this.listener.accept(event));
        repairer = new Repairer(io, membership, settings.usualPolicy());
        sizes = new QuorumSize(io, membership);
        upkeep = new Upkeep(io, membership, repairer);
        try {
            membership.open(children);
        } catch (BlockException | RuntimeException e) {
            membership.close(false);
            throw e;
        }
    }

    /// Opens the children and the state of a quorum.
    public static QuorumDevice open(
            String name, QuorumSettings settings, List<ChildSource> children, Consumer<QuorumEvent> listener)
            throws BlockException {
        QuorumDevice quorum = new QuorumDevice(name, settings, children, listener, site -> site);
        quorum.startUpkeep();
        return quorum;
    }

    private void reportBad(
            Voter child, FaultListener.Operation operation, @Nullable String error, long offset, long length) {
        var kind = QuorumEvent.Operation.valueOf(operation.name());
        RangeSet.Run range = reader.reportedRange(offset, length);
        listener.accept(new QuorumEvent.ReportBad(
                kind, error, child.child().node(), range.first(), range.end() - range.first()));
    }

    private void startUpkeep() {
        io.onFault = upkeep::wake;
        upkeep.wake();
    }

    /// The children, in the order in which they are read.
    public List<QuorumChild> children() {
        return ledger.all().stream()
                .map(it -> new QuorumChild(it.child().node(), it.gate()))
                .toList();
    }

    /// Returns the source of each of the [#children].
    public List<ChildSource> sources() {
        return ledger.all().stream().map(it -> it.source).toList();
    }

    /// Returns the options, with the present threshold.
    public QuorumOptions options() {
        return new QuorumOptions(
                io.settings.threshold(), options.readPattern(), options.rewriteCorrupted(), options.blkverify());
    }

    /// Returns whether [#attach] or [#detach] has set the threshold, so that the options of a start may have another.
    public boolean isReshaped() {
        return ledger.roster.isChanged();
    }

    /// Replaces the listener.
    public void setListener(Consumer<QuorumEvent> listener) {
        this.listener = listener;
    }

    /// Returns the status of each child. It does not block.
    public List<ChildStatus> status() {
        return ledger.query(() -> ledger.all().stream()
                .map(it -> ChildDiagnosis.of(io, it, membership.admission(it)))
                .toList());
    }

    /// Returns whether overwriting an export to replace a child would overwrite a child that is still needed.
    ///
    /// @param isInPlace whether the export has the name of the replaced child, which is then removed first
    public boolean hasChildAt(ExportIdentity export, String replaced, boolean isInPlace) {
        return ledger.all().stream()
                .filter(it -> export.isSame(it.export()))
                .anyMatch(it -> !it.source.name().equals(replaced)
                        || (!isInPlace
                                && (it.isAttached
                                        || !membership.uniqueRanges(it).isEmpty())));
    }

    /// Returns the files that hold the state; none if it is kept only in memory.
    public List<String> stateFiles() {
        return io.store.copies().stream()
                .filter(it -> io.store.isStarted() ? it.isCurrent : it.wasFound)
                .map(StateCopy::toString)
                .toList();
    }

    /// Returns a message for each state file that cannot be updated.
    public List<String> stateProblems() {
        return Stream.concat(io.store.problems().stream(), io.checksums.problems().stream())
                .toList();
    }

    /// Returns the ID in the quorum's state, which a copy of all children does not share; empty without a state.
    public Optional<UUID> id() {
        return io.store.copies().isEmpty()
                ? Optional.empty()
                : Optional.of(io.store.last().quorum());
    }

    /// Returns the note on the image that has the disk's later writes, or an empty string if this quorum has them.
    public String switchedTo() {
        return ledger.switchedTo;
    }

    /// Sets [#switchedTo], and returns once the state has it. A read-only quorum stores nothing.
    public void setSwitchedTo(String note) throws BlockException {
        if (!note.equals(ledger.switchedTo)) {
            ledger.mark(() -> ledger.switchedTo = note);
            boolean _ = membership.followChildren();
            io.store.storeMarks();
        }
    }

    /// Returns the number of bytes that have no checksum yet; empty if the quorum keeps none.
    public OptionalLong uncheckedBytes() {
        if (io.checksums.isEnabled()) {
            return OptionalLong.of(ledger.checks.unchecked().count());
        }
        boolean mayGetThem = !io.settings.writes()
                && io.settings.keepsState()
                && io.isRedundant()
                && ledger.voters().stream().anyMatch(it -> it.isAttached && !it.isEncrypted);
        return mayGetThem ? OptionalLong.of(size()) : OptionalLong.empty();
    }

    /// Adds a child, which should hold the same data, with a copy of the state beside it. It votes where a comparison
    /// has confirmed its data.
    ///
    /// @throws BlockException if its size or name is not acceptable
    public void add(ChildSource child) throws BlockException {
        membership.followFiles();
        Voter _ = membership.add(child, null);
    }

    /// Removes a child.
    ///
    /// @throws BlockException if there is no such child, fewer than the threshold would remain, or it has the only
    ///     copy of a write
    public void removeChild(String node) throws BlockException {
        prepareRemoval(node);
        membership.remove(find(node), false);
    }

    /// Compares the ranges that only one child is known to have, so that [#removeChild] is quick.
    public void prepareRemoval(String child) throws BlockException {
        long _ = repairer.repairAll(membership.uniqueRanges(find(child)), repairer.usual);
    }

    /// Announces that a device which is about to replace a child is a mirror of this quorum, and so lacks nothing.
    ///
    /// @param device null if the replacement has failed
    public void expectMirror(@Nullable BlockDevice device) {
        membership.mirrored = device;
    }

    /// Brings the children up to date with the graph and with their connections, for an operator's command.
    private void admitChildren() throws BlockException {
        if (membership.followChildren()) {
            membership.admitReturned();
        }
    }

    private Voter find(String name) throws BlockException {
        admitChildren();
        return ledger.all().stream()
                .filter(it -> it.isCalled(name))
                .findFirst()
                .orElseThrow(
                        () -> io.invalid("there is no child '%s'; the children are %s".formatted(name, ledger.all())));
    }

    /// Compares all data on the drives of the children. The findings appear in [#status].
    ///
    /// @param repairs whether children are reconnected, resynchronised and rewritten
    /// @param preferred the child whose data a repair keeps where nothing else decides
    /// @return the number of bytes that nothing decides
    /// @throws BlockException also if a child that works again was not compared everywhere
    public long verify(boolean repairs, @Nullable String preferred, Progress progress) throws BlockException {
        if (repairs) {
            checkWritable("repair");
        } else if (preferred != null) {
            throw io.invalid("a child can be preferred only in a repair");
        }
        var policy = new Comparison.Policy(
                repairs ? Repair.VOTED : Repair.NOWHERE, repairs, preferred == null ? null : find(preferred));
        admitChildren();
        membership.checkDistinct(ledger.online(), _ -> true);
        if (io.settings.writes()) {
            // A flush fails on a truncated file, of which the comparison may read no missing part.
            var _ = io.flush(ledger.online(), 0);
        }
        upkeep.restoreChildren(_ -> repairs);
        admitChildren();
        long repairedBefore = upkeep.scrubbed.repairedBytes();
        long undecided = new Verification(io, repairer, policy).run(progress);
        if (repairs) {
            upkeep.scrubbed.countVerification(repairedBefore);
        }
        return undecided;
    }

    /// Scrubs the quorum in the background from now on, and returns false if it is read-only and therefore does not.
    public boolean scheduleScrubs(ScrubSettings settings) {
        if (io.settings.writes()) {
            upkeep.scrubbed.scrub.schedule(settings);
            upkeep.wake();
        }
        return io.settings.writes();
    }

    /// Returns the last scrub and the progress of the present one. It does not block.
    public ScrubStatus scrubStatus() {
        return upkeep.scrubbed.scrub.status();
    }

    /// Prepares and overwrites a new child with the quorum's data, and then removes an old one. A failure keeps the old
    /// one, unless that was not usable or has the same name.
    ///
    /// @param progress fails with `GONE` if the process stops, and the next start then continues the replacement
    public void replace(String child, ChildSource next, Preparation preparation, Progress progress)
            throws BlockException {
        runReplacement(next, replacement -> {
            checkOnlyMembers();
            replacement.finish(replacement.begin(find(child), next, preparation), progress);
        });
    }

    /// Prepares and fills a new child as [#replace] does, and then makes it a further member.
    ///
    /// @param threshold the threshold from then on; null for the default
    public void attach(ChildSource next, @Nullable Integer threshold, Preparation preparation, Progress progress)
            throws BlockException {
        runReplacement(next, replacement -> {
            checkOnlyMembers();
            admitChildren();
            membership.followFiles();
            replacement.finish(replacement.beginAddition(next, threshold, preparation), progress);
        });
    }

    /// Completes an addition that a restart has interrupted.
    ///
    /// @param threshold null for the one with which the addition began
    public void resumeAddition(String next, @Nullable Integer threshold, Progress progress) throws BlockException {
        Voter voter = find(next);
        runReplacement(voter.source, replacement -> {
            if (threshold != null && voter.isJoining) {
                Reshaping reshaping = new Reshaping(io, membership);
                reshaping.announce(reshaping.thresholdAfterAdding(threshold));
            }
            replacement.finish(voter, progress);
        });
    }

    /// Removes and closes a child, and records that for later starts, which [#removeChild] does not.
    ///
    /// @param threshold the threshold from then on; null for the default
    public void detach(String child, @Nullable Integer threshold) throws BlockException {
        Voter voter = find(child);
        runReplacement(voter.source, replacement -> {
            if (voter.isMember()) {
                checkOnlyMembers();
            }
            prepareRemoval(child);
            replacement.remove(voter, threshold);
        });
    }

    private void checkOnlyMembers() throws BlockException {
        if (ledger.members().size() < ledger.all().size()) {
            throw io.invalid(REPLACING);
        }
    }

    /// Completes a replacement that a restart has interrupted, as [#replace] does.
    ///
    /// @param next the name of the new child
    public void resumeReplacement(String next, Progress progress) throws BlockException {
        Voter voter = find(next);
        runReplacement(voter.source, replacement -> replacement.finish(voter, progress));
    }

    /// Returns whether a child has taken the place of an image, which a test recognises by its path or URI.
    public boolean hasReplaced(String child, Predicate<String> isImage) {
        return ledger.all().stream()
                .filter(it -> it.isCalled(child))
                .flatMap(it -> it.former.stream())
                .anyMatch(it -> isImage.test(it.place()));
    }

    private void runReplacement(ChildSource next, IoConsumer<Replacement, BlockException> steps) throws BlockException {
        checkWritable("change the children");
        // The upkeep takes the turn of an interrupted replacement for a moment in each round.
        if (!Polling.until(Duration.ofSeconds(1), () -> io.replacement.compareAndSet(null, next))) {
            throw io.invalid(REPLACING);
        }
        try {
            upkeep.restoreChildren(_ -> false);
            steps.run(new Replacement(io, membership, repairer));
        } finally {
            io.replacement.set(null);
            io.onFault.run();
        }
    }

    private void checkWritable(String operation) throws BlockException {
        if (!io.settings.writes()) {
            throw io.invalid("cannot %s, because the quorum is read-only; open it for writing".formatted(operation));
        }
    }

    @Override
    public DirtyBitmaps bitmaps() {
        return ledger.bitmaps.live;
    }

    @Override
    public void storeBitmaps() throws BlockException {
        if (ledger.bitmaps.takeEdits()) {
            boolean _ = membership.followChildren();
            io.store.storeMarks();
        }
    }

    @Override
    public String description() {
        return io.description();
    }

    @Override
    public long size() {
        return ledger.size();
    }

    /// An operation is native only if it is native on every child.
    @Override
    public Capabilities capabilities() {
        List<Capabilities> all =
                ledger.all().stream().map(it -> it.gate().capabilities()).toList();
        return new Capabilities(
                !io.settings.writes()
                        || all.stream().filter(it -> !it.readOnly()).count() < io.settings.threshold(),
                Support.NATIVE,
                Support.NATIVE,
                all.stream().allMatch(c -> c.discard() == Support.NATIVE) ? Support.NATIVE : Support.NONE,
                1,
                false,
                all.stream().mapToInt(Capabilities::preferredBlockSize).max().orElse(1),
                all.stream().allMatch(Capabilities::sharedFlush));
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        try {
            reader.read(offset, target);
        } catch (BlockException e) {
            listener.accept(new QuorumEvent.Failure(io.name, offset, target.remaining()));
            throw e;
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        writer.write(offset, source, flags);
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        return writer.startWriteNow(record, offset, source);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        writer.zero(offset, length, flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        writer.flush();
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return reader.extents(offset, length);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return reader.readNow(offset, target);
    }

    /// Returns the option `io-timeout`.
    @Override
    public Duration childTimeout() {
        return io.settings.ioTimeout();
    }

    /// Fails if a child's file hangs.
    @Override
    public void checkReopenable() throws BlockException {
        for (Voter voter : io.ledger.all()) {
            Path file = voter.source.file();
            // Unlike a file's attributes, the size of its file system always comes from the server.
            if (file != null
                    && (voter.isOverdue()
                            || !FileCalls.testWithin(
                                    voter, childTimeout(), () -> file.toFile().getTotalSpace() >= 0))) {
                throw new BlockException(
                        BlockException.Kind.TIMEOUT,
                        "cannot reopen the quorum: its child %s does not respond. Repair or replace that child first"
                                .formatted(file));
            }
        }
    }

    @Override
    public long remeasure() {
        return sizes.remeasure();
    }

    /// Makes room on the children for a [#resize] to a larger size, and zeroes the new range. The disk keeps its size.
    public void prepareGrowth(long bytes, Progress progress) throws BlockException {
        checkWritable("resize");
        upkeep.restoreChildren(_ -> true);
        admitChildren();
        sizes.makeRoom(bytes);
        for (long at = size(); at < bytes; at = sizes.zeroAhead(at, bytes)) {
            progress.update(at - size(), bytes - size());
        }
    }

    @Override
    public void resize(long bytes) throws BlockException {
        sizes.resize(bytes);
    }

    @Override
    public void grow(long bytes) throws BlockException {
        boolean _ = membership.followChildren();
        sizes.grow(bytes);
    }

    /// Fails if a child would reject a shrink. Changes nothing.
    public void checkShrinkable() throws BlockException {
        sizes.checkShrinkable();
    }

    @Override
    public boolean growsWithStaleData() {
        return sizes.growsWithStaleData();
    }

    /// Fails if a child has failed to close, which [#close] only logs.
    public void requireChildrenClosed() throws BlockException {
        BlockException failure = closeFailure;
        if (failure != null) {
            throw failure;
        }
    }

    /// A quorum with state files flushes its children and records a clean stop.
    @Override
    public void close() {
        if (isClosed.getAndSet(true)) {
            return;
        }
        boolean isIdle = upkeep.stop();
        upkeep.scrubbed.scrub.save();
        boolean isClean = isIdle && io.store.isStarted();
        try {
            if (isClean) {
                flush();
                io.checksums.writeAll();
                boolean _ = ledger.bitmaps.takeEdits();
            }
        } catch (BlockException _) {
            // The failure has been reported, and the next start recovers as after a crash.
            isClean = false;
        }
        try {
            membership.close(isClean);
        } catch (BlockException e) {
            closeFailure = e;
            ChildIo.LOG.warn("{}: cannot close a child: {}", description(), e.getMessage());
        }
    }
}
