package dev.lockstep.colo.machine;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.colo.machine.CheckedDisk.offset;
import static dev.lockstep.colo.machine.Invariants.require;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.colo.machine.CheckedDisk.Rot;
import dev.lockstep.colo.resync.PrimaryBlocks;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BooleanSupplier;

/// The reads, repairs and resyncs of members with checksums, and the rules for damaged blocks.
///
/// The filter and the primary's decisions are real. The connections and the schedule of the background work are
/// modelled, and the handling of one block takes one step.
final class SimulatedCorruption {
    static final String RIGHT_DATA = "no client reads wrong data";
    static final String KEEPS_BLOCK = "a block is not lost while a good copy exists";
    static final String NO_FALSE_MISMATCH = "an intact block is not reported as damaged";

    /// Whether the members have checksums. It is set before the first one starts.
    boolean enabled;

    /// Whether a member that can prove the right data is at hand, so that even [Rot#AMBIGUOUS] must be repaired.
    boolean hasWitness;

    private final MemberWorld world;
    private boolean fetching;

    SimulatedCorruption(MemberWorld world) {
        this.world = world;
    }

    /// A member's disk as a primary uses it.
    private record Target(MemberHost host, BooleanSupplier responds, boolean checksReads) implements BlockDevice {
        private ChecksumDevice filter() throws BlockException {
            if (!responds.getAsBoolean()) {
                throw new BlockException(BlockException.Kind.GONE, host + " does not respond");
            }
            return host.checked.filter().orElseThrow();
        }

        @Override
        public long size() {
            return CheckedDisk.BYTES;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            (checksReads ? filter() : filter().image()).read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            ChecksumDevice filter = filter();
            host.mark(CheckedDisk.block(offset));
            filter.write(offset, source, flags);
        }

        @Override
        public void flush() throws BlockException {
            filter().flush();
        }
    }

    private static boolean responds(SimulatedSession session) {
        return session.isOpen() && session.isAdmitted() && !session.stalls();
    }

    private static PrimaryBlocks path(MemberHost primary, int block, boolean checksReads) {
        List<SimulatedSession> sessions =
                primary.sessions.stream().filter(SimulatedSession::isOpen).toList();
        PrimaryBlocks path = new PrimaryBlocks(
                new Target(primary, () -> true, checksReads),
                primary.checked.filter().orElseThrow(),
                id -> sessions.stream()
                        .filter(it -> it.id.equals(id))
                        .forEach(it -> it.failAndReport("a block was not copied")));
        for (SimulatedSession session : sessions) {
            Target target = new Target(session.member, () -> responds(session), true);
            path.attach(
                    primary.up(),
                    session.id,
                    target,
                    session.member.checked.filter(),
                    () -> session.member.mark(block));
        }
        return path;
    }

    /// Reads a block for a client, and returns whether that has succeeded.
    boolean read(MemberHost primary, int block) {
        boolean wasGood = primary.checked.isGood(block);
        boolean hasGoodCopy = wasGood
                || primary.sessions.stream()
                        .anyMatch(
                                it -> responds(it) && primary.up().isInSync(it.id) && it.member.checked.isGood(block));
        ByteBuffer data = ByteBuffer.allocate(BLOCK_BYTES);
        if (!primary.checked.attempt(_ -> path(primary, block, true).read(offset(block), data))) {
            require(!hasGoodCopy, KEEPS_BLOCK);
            world.reach(MemberProbe.LOST_BLOCK_READ);
            return false;
        }
        require(data.getInt(0) == primary.disk[block], RIGHT_DATA);
        requireRightData(data);
        if (!wasGood && primary.checked.isGood(block)) {
            world.reach(MemberProbe.DAMAGE_REPAIRED_BY_A_READ);
        }
        return true;
    }

    /// Resynchronises one block.
    void resync(SimulatedSession session, int block) {
        MemberHost primary = session.primary;
        MemberHost member = session.member;
        world.trace(() -> "%s resynchronises block %d of %s".formatted(primary, block, member));
        // A member that may have missed a write has a good copy only if a checksum can prove that.
        boolean hadGoodCopy = member.checked.isGood(block)
                && member.disk[block] == primary.disk[block]
                && (primary.up().mayRepairFrom(session.id) || primary.checked.identifies(block));
        PrimaryBlocks path = path(primary, block, world.mutation.checksResyncs());
        if (!primary.checked.attempt(_ -> path.resync(session.id, offset(block)))) {
            session.failAndReport("the resync has failed");
        }
        primary.requests.forEach(held -> held.undone |= held.block == block && path.hasRepaired());
        if (isKnownAsBad(primary, block) && isKnownAsBad(member, block)) {
            world.reach(MemberProbe.BLOCK_MARKED_AS_LOST);
            member.checked.leaveUncopied(
                    block,
                    session.isOpen() ? primary.disk[block] : member.disk[block],
                    session.isOpen() && primary.checked.identifies(block));
        }
        require(!hadGoodCopy || member.checked.isGood(block) || primary.checked.isAmbiguous(block), KEEPS_BLOCK);
    }

    private static boolean isKnownAsBad(MemberHost host, int block) {
        return host.checked.filter().orElseThrow().badBlocks().stream()
                .anyMatch(it -> it.offset() <= offset(block) && offset(block) < it.end());
    }

    /// Asks the other members for blocks. The filter compares them with its checksums.
    Map<Long, ByteBuffer> fetch(MemberHost asking, Map<Long, Integer> wanted) {
        Map<Long, ByteBuffer> found = new HashMap<>();
        if (fetching || !asking.up().isCurrent()) {
            return found;
        }
        fetching = true;
        for (MemberHost holder : world.hosts) {
            if (!holder.equals(asking)
                    && works(holder)
                    && holder.up().isCurrent()
                    && world.network.link(asking, holder).up) {
                for (long offset : wanted.keySet()) {
                    ByteBuffer data = ByteBuffer.allocate(BLOCK_BYTES);
                    if (holder.checked.attempt(it -> it.read(offset, data))) {
                        found.putIfAbsent(offset, data.flip());
                    }
                }
            }
        }
        fetching = false;
        return found;
    }

    private static boolean works(MemberHost host) {
        return host.runs() && !host.drive.hangs();
    }

    /// Does a member's background work: it computes missing checksums, writes changed ones back, and retries bad
    /// blocks.
    void maintain(MemberHost host) {
        if (!works(host)) {
            return;
        }
        boolean _ = host.checked.attempt(filter -> {
            if (host.up().isReconciled()
                    && (filter.settle() || !filter.unchecked().isEmpty())) {
                filter.adopt(0, CheckedDisk.BYTES);
                filter.sync();
            }
            filter.evidence().renewSeals();
            filter.writeBack();
        });
        for (int block = 0; block < Host.BLOCKS; block++) {
            if (isKnownAsBad(host, block)) {
                scrub(host, block);
            }
        }
    }

    /// Reads a member's own copy of a block, and has the primary repair it if the filter cannot.
    void scrub(MemberHost host, int block) {
        ByteBuffer data = ByteBuffer.allocate(BLOCK_BYTES);
        if (!works(host) || !host.up().isCurrent() || host.checked.attempt(it -> it.read(offset(block), data))) {
            return;
        }
        world.primary().filter(it -> works(it) && !it.isBusy(block)).ifPresent(primary -> {
            boolean _ = primary.checked.attempt(_ -> {
                PrimaryBlocks path = path(primary, block, true);
                path.read(offset(block), data.clear());
                for (SimulatedSession session : primary.sessions) {
                    if (session.member.equals(host)
                            && session.isOpen()
                            && primary.up().isInSync(session.id)) {
                        path.resend(session.id, offset(block));
                    }
                }
            });
        });
    }

    /// Checks that a scrub of members in sync repairs every block of which one has a good copy.
    void requireRepair() {
        List<MemberHost> members = world.members();
        for (int index = 0; index < Host.BLOCKS; index++) {
            int block = index;
            boolean hasGoodCopy = members.stream().anyMatch(it -> it.checked.isGood(block));
            boolean _ = read(world.primary().orElseThrow(), block);
            for (MemberHost member : members) {
                scrub(member, block);
                ByteBuffer data = ByteBuffer.allocate(BLOCK_BYTES);
                if (member.checked.attempt(it -> it.read(offset(block), data))) {
                    requireRightData(data);
                } else {
                    require(!hasGoodCopy, KEEPS_BLOCK);
                }
            }
        }
    }

    private void requireRightData(ByteBuffer block) {
        require(Rot.of(block) == Rot.NONE || (Rot.of(block) == Rot.AMBIGUOUS && !hasWitness), RIGHT_DATA);
    }
}
