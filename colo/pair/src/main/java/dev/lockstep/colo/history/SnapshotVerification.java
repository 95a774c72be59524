package dev.lockstep.colo.history;

import dev.lockstep.block.checksum.BlockCopy;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.block.journal.SnapshotScrub;
import dev.lockstep.block.journal.SnapshotScrub.Findings;
import dev.lockstep.block.journal.SnapshotScrub.Piece;
import dev.lockstep.colo.Side.SnapshotFault;
import dev.lockstep.colo.link.Peer;
import java.io.IOException;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;

/// Compares the members' snapshots in the range of one step of a verification. Not thread-safe.
///
/// [#survey] bounds the step. The images are then compared and repaired, because snapshots share their clusters, and
/// [#compare] follows. The intact copies of a snapshot vote on each range that any member has saved.
public final class SnapshotVerification implements AutoCloseable {
    private static final int CLUSTER_BYTES = 4096;

    private final Map<String, HistoryClient> members = new TreeMap<>();
    private final Set<Piece> pieces = new LinkedHashSet<>();
    private long offset;

    /// The outcome of [#compare].
    ///
    /// @param bytes the most that a member has read
    public record Result(long bytes, List<SnapshotFault> faults) {
        /// Returns the size of the ranges with one of some outcomes.
        public long bytesWith(String... outcomes) {
            return faults.stream()
                    .filter(fault -> List.of(outcomes).contains(fault.outcome()))
                    .mapToLong(SnapshotFault::length)
                    .sum();
        }
    }

    /// Begins with the primary as the only member.
    public SnapshotVerification(String self, SnapshotDevice local) {
        members.put(self, HistoryClient.local(local));
    }

    /// Connects to another member.
    public void add(String member, Peer address) throws IOException, InterruptedException {
        members.put(member, HistoryClient.connect(address));
    }

    /// Collects the saved ranges from an offset on, and returns the offset at which the step must end.
    public long survey(long from) throws IOException, InterruptedException {
        offset = from;
        long end = Long.MAX_VALUE;
        for (HistoryClient member : members.values()) {
            SnapshotScrub.Survey survey = member.survey(from);
            pieces.addAll(survey.pieces());
            end = Math.min(end, Math.max(from + 1, survey.end()));
        }
        return end;
    }

    /// Verifies the range from the surveyed offset to before `end`.
    ///
    /// @param repair whether to correct the copies that are outvoted
    /// @param preferred the member that is right where there is no majority
    public Result compare(long end, boolean repair, Optional<String> preferred)
            throws IOException, InterruptedException {
        long limit = Math.ceilDiv(end, CLUSTER_BYTES) * CLUSTER_BYTES;
        List<Piece> compared = pieces.stream()
                .filter(piece -> piece.offset() < end)
                .map(it -> new Piece(it.snapshot(), it.offset(), Math.min(it.length(), limit - it.offset())))
                .distinct()
                .toList();
        Map<String, Findings> findings = new TreeMap<>();
        List<SnapshotFault> faults = new ArrayList<>();
        for (var member : members.entrySet()) {
            Findings found = member.getValue().check(offset, end, compared);
            findings.put(member.getKey(), found);
            found.damaged()
                    .forEach(id ->
                            faults.add(new SnapshotFault(id, 0, 0, SnapshotFault.DAMAGED, List.of(member.getKey()))));
        }
        for (int index = 0; index < compared.size(); index++) {
            Piece piece = compared.get(index);
            Map<String, Long> votes = new TreeMap<>();
            for (var member : findings.entrySet()) {
                long checksum = member.getValue().checksums().get(index);
                if (checksum != SnapshotScrub.UNREADABLE
                        && member.getValue().intact().contains(piece.snapshot())) {
                    votes.put(member.getKey(), checksum);
                }
            }
            if (Set.copyOf(votes.values()).size() > 1) {
                faults.add(settle(piece, votes, repair, preferred));
            }
        }
        return new Result(
                findings.values().stream().mapToLong(Findings::bytes).max().orElse(0), faults);
    }

    private SnapshotFault settle(Piece piece, Map<String, Long> votes, boolean repair, Optional<String> preferred)
            throws IOException, InterruptedException {
        List<String> voters = List.copyOf(votes.keySet());
        BlockVerdict verdict = BlockVerdict.of(
                votes.values().stream()
                        .map(it -> BlockCopy.of(it, Check.CHECKED))
                        .toList(),
                Voters.ALL,
                preferred.filter(voters::contains).map(voters::indexOf).orElse(BlockVerdict.NONE));
        if (!verdict.isDecided()) {
            return fault(piece, SnapshotFault.NO_MAJORITY, voters);
        }
        List<String> wrong = verdict.wrong().stream().map(voters::get).toList();
        if (!repair) {
            return fault(piece, SnapshotFault.DIFFERS, wrong);
        }
        for (String member : wrong) {
            client(voters.get(verdict.right())).copy(piece, client(member));
        }
        return fault(piece, SnapshotFault.REPAIRED, wrong);
    }

    private HistoryClient client(String member) {
        return Objects.requireNonNull(members.get(member));
    }

    private static SnapshotFault fault(Piece piece, String outcome, List<String> members) {
        return new SnapshotFault(piece.snapshot(), piece.offset(), piece.length(), outcome, members);
    }

    @Override
    public void close() {
        members.values().forEach(HistoryClient::close);
    }
}
