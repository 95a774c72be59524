package dev.lockstep.repagent.hub;

import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// Has an agent send what the hub lacks, round after round, until nothing is stale. One thread uses
/// it: the one that applies what the agent sends.
final class SyncRounds {
    private static final int READ_SECTORS = (1 << 20) / Protocol.SECTOR_BYTES;
    private static final int COMPARED_SECTORS = (16 << 20) / Protocol.SECTOR_BYTES;
    private static final int ASKED_SECTORS_MAX = Protocol.DATA_BYTES_MAX / Protocol.SECTOR_BYTES;

    /// The most damaged ranges that are requested at a time.
    private static final int REPAIRS_MAX = 4096;

    private final MessageChannel channel;
    private final List<ReplicaImage> images;
    private final Deque<Range> toCompare = new ArrayDeque<>();
    private final Deque<Range> toRead = new ArrayDeque<>();

    /// What the agent was asked for and has not answered, by the request's number.
    private final Map<Integer, Range> asked = new HashMap<>();

    private long askedSectors;
    private int lastRequest;

    /// Whether a round is to begin.
    private boolean isWanted;

    /// From the question what is stale to its answer.
    private boolean isAwaited;

    /// Whether this round brought anything.
    private boolean isOfUse;

    /// Whether a first round has begun, and with it everything was compared that [#check] was
    /// given.
    private boolean isChecked;

    SyncRounds(MessageChannel channel, List<ReplicaImage> images) {
        this.channel = channel;
        this.images = images;
    }

    /// Has the agent compare what should be equal. If it is not, the agent finds everything stale.
    void check(List<Range> places) {
        toCompare.addAll(places);
    }

    /// Whether that is done. Before, what the agent calls exact may not be.
    boolean isChecked() {
        return isChecked;
    }

    /// Something is stale: a round begins, unless one is under way.
    void begin() {
        isWanted = true;
    }

    /// Requests the damaged clusters of an image again. Call it only on an exact point: during a round
    /// the agent may answer from a snapshot that covers only the stale ranges.
    void repair(int volume) {
        if (isAwaited || !asked.isEmpty() || !toCompare.isEmpty() || toRead.size() >= REPAIRS_MAX) {
            return;
        }
        ReplicaImage image = images.get(volume);
        ClusterBitmap damaged = image.damaged();
        for (long at = damaged.nextSet(0); at < damaged.size() && toRead.size() < REPAIRS_MAX; ) {
            long offset = at * SavedRun.CLUSTER_BYTES / Protocol.CLUSTER_BYTES * Protocol.CLUSTER_BYTES;
            long end = Math.ceilDiv(damaged.nextClear(at) * SavedRun.CLUSTER_BYTES, Protocol.CLUSTER_BYTES)
                    * Protocol.CLUSTER_BYTES;
            toRead.add(new Range(
                    volume,
                    offset / Protocol.SECTOR_BYTES,
                    (Math.min(end, image.size()) - offset) / Protocol.SECTOR_BYTES,
                    false));
            at = damaged.nextSet(end / SavedRun.CLUSTER_BYTES);
        }
    }

    /// The agent told what is stale.
    void take(Message.StaleRes answer) throws IOException {
        if (!isAwaited) {
            throw new IOException("nobody asked what is stale");
        }
        isAwaited = false;
        for (Range range : answer.ranges()) {
            (range.suspect() ? toCompare : toRead).add(range);
        }
    }

    /// What a request asked for.
    ///
    /// @return null if there was none of that number
    @Nullable
    Range answered(int request, boolean successful) {
        Range range = asked.remove(request);
        if (range != null) {
            askedSectors -= range.sizeSectors();
            isOfUse |= successful;
        }
        return range;
    }

    /// The agent compared clusters: those that differ are read.
    void take(Message.HashRes answer) {
        Range range = answered(answer.reqId(), true);
        if (range == null || !range.suspect()) {
            return;
        }
        int cluster = ClusterHashes.CLUSTER_SECTORS;
        for (long at = 0; at < range.sizeSectors(); at += cluster) {
            if (ClusterHashes.differs(answer.differs(), (int) (at / cluster))) {
                toRead.add(new Range(
                        range.volumeId(),
                        range.offsetSectors() + at,
                        Math.min(cluster, range.sizeSectors() - at),
                        false));
            }
        }
    }

    /// Asks for more, if there is more and little enough is unanswered. After a round that was of
    /// use comes the next; otherwise whoever is told of stale bytes begins it.
    void ask() throws IOException {
        if (!toCompare.isEmpty() && asked.isEmpty()) {
            compare(next(toCompare, COMPARED_SECTORS));
        }
        while (!toRead.isEmpty() && askedSectors + READ_SECTORS <= ASKED_SECTORS_MAX) {
            Range range = next(toRead, READ_SECTORS);
            channel.write(new Message.RemoteIoReq(
                    request(range),
                    (int) range.sizeSectors(),
                    range.volumeId(),
                    range.offsetSectors(),
                    true,
                    Message.NOTHING));
        }
        if (!isAwaited && asked.isEmpty() && (isWanted || isOfUse)) {
            isWanted = false;
            isOfUse = false;
            isAwaited = true;
            isChecked = true;
            channel.write(new Message.StaleReq());
        }
    }

    private void compare(Range range) throws IOException {
        ReplicaImage image = images.get((int) range.volumeId());
        ByteBuffer hashes = ClusterHashes.of(
                image::readUnchecked,
                image::extents,
                range.offsetSectors() * Protocol.SECTOR_BYTES,
                range.sizeSectors() * Protocol.SECTOR_BYTES);
        channel.write(new Message.HashReq(
                request(range), range.volumeId(), range.offsetSectors(), ClusterHashes.CLUSTER_SECTORS, hashes));
    }

    /// Takes a piece of a list.
    private static Range next(Deque<Range> list, int sectorsMax) {
        Range range = list.remove();
        long rest = range.sizeSectors() - sectorsMax;
        if (rest <= 0) {
            return range;
        }
        long middle = range.offsetSectors() + sectorsMax;
        list.addFirst(new Range(range.volumeId(), middle, rest, range.suspect()));
        return new Range(range.volumeId(), range.offsetSectors(), sectorsMax, range.suspect());
    }

    private int request(Range range) {
        asked.put(++lastRequest, range);
        askedSectors += range.sizeSectors();
        return lastRequest;
    }
}
