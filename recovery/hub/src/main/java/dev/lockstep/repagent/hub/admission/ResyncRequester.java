package dev.lockstep.repagent.hub.admission;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.storage.ReplicaImage;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The hub's side of a resync: requests stale ranges in rounds until none are left. Used only by the thread that
/// applies the agent's messages, except for [#requestAnyCluster].
final class ResyncRequester {
    private static final int READ_SECTORS = (1 << 20) / SECTOR_BYTES;
    private static final int COMPARED_SECTORS = (16 << 20) / SECTOR_BYTES;
    private static final int ASKED_SECTORS_MAX = Protocol.DATA_BYTES_MAX / SECTOR_BYTES;

    /// The most damaged ranges that are requested at a time.
    private static final int REPAIRS_MAX = 4096;

    private final MessageChannel channel;
    private final List<ReplicaImage> images;
    private final Deque<Range> toCompare = new ArrayDeque<>();
    private final Deque<Range> toRead = new ArrayDeque<>();

    /// The unanswered requests, by request ID.
    private final Map<Integer, Range> asked = new HashMap<>();

    /// The names of the points that have been requested again.
    private final Set<String> repeated = new HashSet<>();

    private long askedSectors;
    private int lastRequest;

    /// Whether another round is due.
    private boolean isWanted;

    /// Whether a `STALE_REQ` is unanswered.
    private boolean isAwaited;

    /// Whether the current round has made progress.
    private boolean madeProgress;

    private volatile boolean wantsAnyCluster;

    ResyncRequester(MessageChannel channel, List<ReplicaImage> images) {
        this.channel = channel;
        this.images = images;
    }

    /// Requests another round, to start after the current one.
    void begin() {
        isWanted = true;
    }

    /// Makes the next [#repair] read a cluster even if none is damaged. The reply has a new sequence number.
    void requestAnyCluster() {
        wantsAnyCluster = true;
    }

    /// Requests the damaged clusters of an image again. Call it only on an exact point: during a round
    /// the agent may answer from a snapshot that covers only the stale ranges.
    void repair(int volume) {
        if (isAwaited || !asked.isEmpty() || !toCompare.isEmpty() || toRead.size() >= REPAIRS_MAX) {
            return;
        }
        ReplicaImage image = images.get(volume);
        if (wantsAnyCluster && image.size() > 0) {
            wantsAnyCluster = false;
            toRead.add(new Range(volume, 0, Math.min(Protocol.CLUSTER_BYTES, image.size()) / SECTOR_BYTES, false));
        }
        ClusterBitmap damaged = image.damaged();
        for (long at = damaged.nextSet(0); at < damaged.size() && toRead.size() < REPAIRS_MAX; ) {
            long offset = at * SavedRun.CLUSTER_BYTES / Protocol.CLUSTER_BYTES * Protocol.CLUSTER_BYTES;
            long end = Math.ceilDiv(damaged.nextClear(at) * SavedRun.CLUSTER_BYTES, Protocol.CLUSTER_BYTES)
                    * Protocol.CLUSTER_BYTES;
            toRead.add(new Range(
                    volume, offset / SECTOR_BYTES, (Math.min(end, image.size()) - offset) / SECTOR_BYTES, false));
            at = damaged.nextSet(end / SavedRun.CLUSTER_BYTES);
        }
    }

    /// Requests repairs on an exact, named point.
    ///
    /// @return whether the point is to be requested again, so that it includes them. That happens once for a name
    boolean repairBefore(Message.Point point, Set<Integer> volumes) throws IOException {
        if (point.name().isEmpty()
                || repeated.remove(point.name())
                || repeated.size() >= REPAIRS_MAX
                || volumes.stream().allMatch(volume -> images.get(volume).damage() == null)) {
            return false;
        }
        repeated.add(point.name());
        volumes.forEach(this::repair);
        ask();
        return true;
    }

    /// Queues the stale ranges that the agent has reported.
    void take(Message.StaleRes answer) throws IOException {
        if (!isAwaited) {
            throw new IOException("protocol error: unrequested list of stale ranges");
        }
        isAwaited = false;
        for (Range range : answer.ranges()) {
            (range.suspect() ? toCompare : toRead).add(range);
        }
    }

    /// Marks a request as answered.
    ///
    /// @return its range, or null if there is no such request
    @Nullable
    Range answered(int request, boolean successful) {
        Range range = asked.remove(request);
        if (range != null) {
            askedSectors -= range.sizeSectors();
            madeProgress |= successful;
        }
        return range;
    }

    /// Queues the clusters that differ for reading.
    void take(Message.HashRes answer) {
        Range range = answered(answer.reqId(), true);
        if (range == null) {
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

    /// Sends further requests, up to the limit of unanswered data. A round that made progress is followed by
    /// another. Otherwise the next round waits for [#begin].
    void ask() throws IOException {
        while (!toCompare.isEmpty() && asked.isEmpty()) {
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
        if (!isAwaited && asked.isEmpty() && (isWanted || madeProgress)) {
            isWanted = false;
            madeProgress = false;
            isAwaited = true;
            channel.write(new Message.StaleReq());
        }
    }

    private void compare(Range range) throws IOException {
        ReplicaImage image = images.get((int) range.volumeId());
        ByteBuffer hashes = ClusterHashes.of(
                image::readToCompare,
                image::extents,
                range.offsetSectors() * SECTOR_BYTES,
                range.sizeSectors() * SECTOR_BYTES);
        channel.write(new Message.HashReq(
                request(range), range.volumeId(), range.offsetSectors(), ClusterHashes.CLUSTER_SECTORS, hashes));
    }

    /// Removes at most `sectorsMax` from the start of a list.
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
