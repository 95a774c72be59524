package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// A device that keeps identical copies of a disk on several children. See the package description.
public final class QuorumDevice implements BlockDevice {
    /// The maximum number of children. Each costs one virtual thread per request.
    public static final int CHILDREN_MAX = 32;

    private final String name;
    private final QuorumOptions options;
    private volatile Consumer<QuorumEvent> listener;
    private final long size;
    private final RangeLock locks = new RangeLock();

    /// Immutable and replaced as a whole. A request uses the list that it read first.
    private volatile List<QuorumChild> children;

    private final Map<QuorumChild, ChildFaults> faults = new ConcurrentHashMap<>();

    /// Creates a quorum of children of equal size.
    ///
    /// @param listener receives events on the request's thread, and must not block
    /// @throws BlockException if the options are invalid for these children
    public QuorumDevice(String name, QuorumOptions options, List<QuorumChild> children, Consumer<QuorumEvent> listener)
            throws BlockException {
        this.name = name;
        this.options = options;
        this.listener = listener;
        this.children = List.copyOf(children);
        if (children.isEmpty()) {
            throw invalid("a quorum needs at least one child");
        }
        this.size = children.getFirst().gate().size();
        checkChildren(this.children);
    }

    /// The children, in the order in which they are read.
    public List<QuorumChild> children() {
        return children;
    }

    /// Replaces the listener.
    ///
    /// @hidden
    public void setListener(Consumer<QuorumEvent> listener) {
        this.listener = listener;
    }

    /// Returns what this quorum has found in one of its children.
    ///
    /// @hidden
    public ChildStatus status(QuorumChild child) {
        return faultsOf(child).status();
    }

    /// A job can put another file behind a child's gate, which then starts without faults.
    private ChildFaults faultsOf(QuorumChild child) {
        String file = child.gate().description();
        return faults.compute(child, (_, known) -> known != null && known.isOf(file) ? known : new ChildFaults(file));
    }

    private void markIntact(QuorumChild child, long offset, long length) {
        ChildFaults known = faults.get(child);
        if (known != null) {
            known.markIntact(offset, length);
        }
    }

    /// Adds a child, which must already hold the same data. The caller drains the gates above.
    ///
    /// @throws BlockException if its size or name is not acceptable
    public void addChild(QuorumChild child) throws BlockException {
        if (options.blkverify()) {
            throw new BlockException(Kind.INVALID, "Cannot add a child to a quorum in blkverify mode");
        }
        List<QuorumChild> more = new ArrayList<>(children);
        more.add(child);
        checkChildren(more);
        children = List.copyOf(more);
    }

    /// Removes a child. The caller drains the gates above.
    ///
    /// @throws BlockException if there is no such child, or fewer than the threshold would remain
    public void removeChild(String node) throws BlockException {
        List<QuorumChild> fewer =
                children.stream().filter(child -> !child.node().equals(node)).toList();
        if (fewer.size() == children.size()) {
            throw invalid("there is no child '%s'".formatted(node));
        }
        if (fewer.size() < options.threshold()) {
            throw new BlockException(
                    Kind.INVALID,
                    "The number of children cannot be lower than the vote threshold %d".formatted(options.threshold()));
        }
        checkChildren(fewer);
        children = fewer;
        faults.keySet().retainAll(fewer);
    }

    @Override
    public String description() {
        return name.isEmpty() ? "quorum" : "quorum " + name;
    }

    @Override
    public long size() {
        return size;
    }

    /// An operation is native only if it is native on every child.
    @Override
    public Capabilities capabilities() {
        List<Capabilities> all =
                children.stream().map(c -> c.gate().capabilities()).toList();
        return new Capabilities(
                all.stream().anyMatch(Capabilities::readOnly),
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
        if (options.readPattern() == ReadPattern.FIFO) {
            readFirst(offset, target);
            return;
        }
        int length = target.remaining();
        try (var _ = options.rewriteCorrupted() ? locks.exclusive(offset, length) : locks.shared(offset, length)) {
            readByVote(offset, target);
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int length = source.remaining();
        List<QuorumChild> voters = children;
        try (var _ = locks.exclusive(offset, length)) {
            change(voters, offset, length, (_, child) -> child.gate().write(offset, source.duplicate(), flags));
        }
        source.position(source.limit());
    }

    /// Ignores `FAST`: a child that declined would no longer match the others.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        List<QuorumChild> voters = children;
        Set<WriteFlag> all = WriteFlag.without(flags, WriteFlag.FAST);
        try (var _ = locks.exclusive(offset, length)) {
            change(voters, offset, length, (_, child) -> child.gate().zero(offset, length, all));
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        Ballot ballot = Ballot.hold(children, (_, child) -> child.gate().flush());
        reportFailures(Operation.FLUSH, ballot, 0, size);
        if (ballot.successes() < options.threshold() || !ballot.isReadable()) {
            throw ballot.mostCommonFailure().again();
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> agreed = null;
        BlockException failure = null;
        int votes = 0;
        for (QuorumChild child : readers()) {
            try {
                List<Extent> found = child.gate().extents(offset, length);
                agreed = agreed == null ? found : ExtentVote.agree(agreed, found);
                votes++;
                if (options.readPattern() == ReadPattern.FIFO) {
                    return agreed;
                }
            } catch (BlockException e) {
                failure = e;
            }
        }
        if (agreed == null) {
            throw Objects.requireNonNull(failure);
        }
        // A client does not read a hole, so too few votes must not establish one.
        return votes < options.threshold() ? List.of(Extent.of(offset, length, Extent.Kind.DATA)) : agreed;
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        List<QuorumChild> voters = children;
        QuorumChild first = voters.getFirst();
        return (options.readPattern() == ReadPattern.FIFO || voters.size() == 1)
                && first.gate().readNow(offset, target);
    }

    /// Declines with several children, because one might write while another declines.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        List<QuorumChild> voters = children;
        return voters.size() == 1 && voters.getFirst().gate().writeNow(offset, source);
    }

    @Override
    public void close() {}

    /// Returns the children that are not write-only. Without any, it returns all, whose errors give the reason.
    private List<QuorumChild> readers() {
        List<QuorumChild> all = children;
        List<QuorumChild> readable =
                all.stream().filter(child -> !child.gate().isWriteOnly()).toList();
        return readable.isEmpty() ? all : readable;
    }

    private void readFirst(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        List<QuorumChild> voters = readers();
        for (int index = 0; ; index++) {
            QuorumChild child = voters.get(index);
            try {
                child.gate().read(offset, target.duplicate());
                target.position(target.limit());
                return;
            } catch (BlockException e) {
                reportBad(Operation.READ, e.getMessage(), child, offset, length);
                if (index == voters.size() - 1) {
                    listener.accept(new QuorumEvent.Failure(name, offset, length));
                    throw e;
                }
            }
        }
    }

    /// The first child reads into the target, and the others into temporary buffers.
    private void readByVote(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        List<QuorumChild> voters = readers();
        List<ByteBuffer> answers = new ArrayList<>(List.of(target.slice()));
        while (answers.size() < voters.size()) {
            answers.add(ByteBuffer.allocate(length));
        }
        Ballot ballot = Ballot.hold(
                voters,
                (index, child) -> child.gate().read(offset, answers.get(index).duplicate()));
        reportFailures(Operation.READ, ballot, offset, length);
        List<@Nullable ByteBuffer> votes = new ArrayList<>(answers);
        for (int index = 0; index < votes.size(); index++) {
            if (ballot.failed(index)) {
                votes.set(index, null);
            }
        }
        int winner = ReadVote.winner(votes, options.threshold());
        ByteBuffer majority =
                winner >= 0 ? answers.get(winner) : ReadVote.bySector(votes, options.threshold(), offset, length);
        if (ballot.successes() < options.threshold() || majority == null) {
            if (ballot.successes() >= options.threshold()) {
                for (QuorumChild child : voters) {
                    faultsOf(child).markDamaged(offset, length);
                    faultsOf(child)
                            .report("took part in a vote without a winner, on %d bytes at offset %d"
                                    .formatted(length, offset));
                }
            }
            listener.accept(new QuorumEvent.Failure(name, offset, length));
            throw ballot.successes() < options.threshold()
                    ? ballot.mostCommonFailure().again()
                    : disagreement(ballot, answers, offset);
        }
        for (int index = 0; index < voters.size(); index++) {
            BlockException failure = ballot.failures().get(index);
            if (index == winner || majority.equals(votes.get(index))) {
                markIntact(voters.get(index), offset, length);
            } else if (failure == null) {
                outvoted(voters.get(index), offset, answers.get(index), majority);
            } else if (failure.kind() == Kind.IO && options.rewriteCorrupted()) {
                rewrite(voters.get(index), offset, majority);
            }
        }
        if (winner == 0) {
            target.position(target.limit());
        } else {
            target.put(majority.duplicate());
        }
    }

    private void outvoted(QuorumChild child, long offset, ByteBuffer own, ByteBuffer majority) {
        ChildFaults known = faultsOf(child);
        known.markDifferences(offset, own, majority);
        known.report("was outvoted at offset %d%s"
                .formatted(offset + own.mismatch(majority), options.rewriteCorrupted() ? "; rewriting it" : ""));
        listener.accept(new QuorumEvent.ReportBad(Operation.READ, null, child.node(), offset, majority.remaining()));
        if (options.rewriteCorrupted()) {
            rewrite(child, offset, majority);
        }
    }

    /// Overwrites a damaged range of a child. The range counts as repaired only if it can be read back.
    private void rewrite(QuorumChild child, long offset, ByteBuffer majority) {
        int length = majority.remaining();
        try {
            child.gate().write(offset, majority.duplicate(), WriteFlag.NONE);
            ByteBuffer stored = ByteBuffer.allocate(length);
            child.gate().read(offset, stored.duplicate());
            if (stored.equals(majority)) {
                faultsOf(child).markRepaired(offset, length);
            }
        } catch (BlockException e) {
            reportBad(Operation.WRITE, e.getMessage(), child, offset, length);
        }
    }

    private void change(List<QuorumChild> voters, long offset, long length, Ballot.Vote vote) throws BlockException {
        Ballot ballot = Ballot.hold(voters, vote);
        reportFailures(Operation.WRITE, ballot, offset, length);
        if (ballot.successes() < options.threshold() || !ballot.isReadable()) {
            listener.accept(new QuorumEvent.Failure(name, offset, length));
            throw ballot.mostCommonFailure().again();
        }
    }

    private void reportFailures(Operation operation, Ballot ballot, long offset, long length) {
        for (int index = 0; index < ballot.children().size(); index++) {
            BlockException failure = ballot.failures().get(index);
            if (failure != null) {
                reportBad(operation, failure.getMessage(), ballot.children().get(index), offset, length);
            } else if (operation == Operation.WRITE) {
                markIntact(ballot.children().get(index), offset, length);
            }
        }
    }

    private void reportBad(Operation operation, String error, QuorumChild child, long offset, long length) {
        faultsOf(child).markDamaged(offset, length);
        faultsOf(child).report("failed: " + error);
        listener.accept(new QuorumEvent.ReportBad(operation, error, child.node(), offset, length));
    }

    private BlockException disagreement(Ballot ballot, List<ByteBuffer> answers, long offset) {
        int length = answers.getFirst().limit();
        int differs = length;
        ByteBuffer first = null;
        for (int index = 0; index < answers.size(); index++) {
            ByteBuffer answer = answers.get(index);
            if (first == null) {
                first = ballot.failed(index) ? null : answer;
            } else if (!ballot.failed(index) && !answer.equals(first)) {
                differs = Math.min(differs, first.mismatch(answer));
            }
        }
        return BlockException.at(
                Kind.IO,
                this,
                "read",
                offset,
                length,
                "fewer than %d children agree; the first difference is at offset 0x%x"
                        .formatted(options.threshold(), offset + differs));
    }

    private void checkChildren(List<QuorumChild> proposed) throws BlockException {
        int count = proposed.size();
        if (options.threshold() < 1 || options.threshold() > count) {
            throw invalid("the vote threshold is %d, but must be between 1 and the number of children (%d)"
                    .formatted(options.threshold(), count));
        }
        if (count > CHILDREN_MAX) {
            throw invalid("a quorum can have at most %d children".formatted(CHILDREN_MAX));
        }
        if (proposed.stream().map(QuorumChild::node).distinct().count() != count) {
            throw invalid("two children have the same name");
        }
        if (proposed.stream().anyMatch(child -> child.gate().size() != size)) {
            List<String> sizes = proposed.stream()
                    .map(child -> "%s has %d bytes"
                            .formatted(child.gate().description(), child.gate().size()))
                    .toList();
            throw invalid("the children differ in size: %s; replace a truncated child with a copy of an intact one"
                    .formatted(String.join(", ", sizes)));
        }
    }

    private BlockException invalid(String reason) {
        return new BlockException(Kind.INVALID, "%s: %s".formatted(description(), reason));
    }
}
