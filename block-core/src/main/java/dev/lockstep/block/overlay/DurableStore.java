package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.LongConsumer;
import org.jspecify.annotations.Nullable;

/// An overlay's store that survives a restart and a power failure: a data file, and a map file of the
/// valid clusters. `docs/overlay-format.md` has the format.
///
/// The caller closes both files. The store takes one bit of memory per cluster, and a second where
/// [BufferOverlay#preserve] is used.
public final class DurableStore implements ClusterStore {
    /// The offset of the first map sector, after the header slots.
    private static final long SECTORS_AT = MapHeader.SLOTS * MapHeader.SLOT_BYTES;

    /// Sectors read or written in one step: 64 KiB.
    private static final int STEP_SECTORS = 128;

    /// The most sectors that one flush of the data covers: 512 KiB of memory, for 248 GiB in 64 KiB
    /// clusters.
    private static final int ROUND_SECTORS = 1024;

    /// No sector.
    private static final long NONE = -1;

    private final Gate map;
    private final HostFile mapFile;
    private final Gate data;

    /// Has the changes of `held` since the last sync.
    private final MappingLog log;

    /// Makes a change and its record in `log` one step.
    private final ReentrantLock changing = new ReentrantLock();

    private final CopiedData written;
    private final ClusterBitmap held;
    private final ClusterBitmap kept;

    /// The map sectors that changed since they were last copied for writing. A sector is marked after
    /// its bit changes.
    private final ClusterBitmap changed;

    /// The map sectors whose space is reserved.
    private final ClusterBitmap reserved;

    /// Orders the writes of a sync and of a reservation, by sector number.
    private final RangeLock sectorWrites = new RangeLock();

    /// Whether clusters were dropped, so that a sync must flush the backing device first. Set before
    /// their bits are cleared.
    private volatile boolean dropping;

    /// Guards: header, broken, unsynced, spareSlotReserved, and changes of the map's contents.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile MapHeader header;

    /// The number of clusters added since the store was opened. They are counted after their sectors are marked.
    private final AtomicLong additions = new AtomicLong();

    private volatile LongConsumer syncListener = _ -> {};

    /// Set if a header write failed. The valid generation is then unknown, so every later sync fails.
    private @Nullable BlockException broken;

    /// Whether sectors were written to the map that it has not synced.
    private boolean unsynced;

    /// Whether the header slot that a new map leaves empty has its space.
    private boolean spareSlotReserved;

    private DurableStore(Gate map, Gate data, MapHeader header) {
        this.map = map;
        this.mapFile = HostFile.ofData(map);
        this.log = mapFile.log();
        this.data = data;
        this.written = new CopiedData(data);
        // A lost cluster would show the old contents of an export.
        Runnable _ = written.failTargetOnLoss();
        this.header = header;
        this.held = new ClusterBitmap(header.clusters());
        this.kept = new ClusterBitmap(header.clusters());
        this.changed = new ClusterBitmap(sectors(header));
        this.reserved = new ClusterBitmap(sectors(header));
    }

    /// Creates an empty overlay. The previous contents of the files are lost.
    ///
    /// @throws BlockException if the map cannot be resized, or the data file is too small and cannot grow
    public static void create(Gate map, Gate data, MapHeader header) throws BlockException {
        long bytes = Math.ceilDiv(header.size(), (long) MapSector.BYTES) * MapSector.BYTES;
        // A device that is too small fails here, before the old map is lost.
        FreshFile.setLength(data, bytes);
        map.resize(0);
        map.flush();
        boolean _ = FreshFile.empty(data, 0);
        FreshFile.setExactLength(data, bytes);
        // The rest of a larger device becomes visible when it is used as a raw image.
        data.zero(header.size(), data.size() - header.size(), WriteFlag.UNMAP);
        data.flush();
        createMap(map, header);
    }

    /// Creates an empty map for a data file that the caller has sized. The old map is lost.
    public static void createMap(Gate map, MapHeader header) throws BlockException {
        if (map.size() > 0) {
            map.resize(0);
            map.flush();
        }
        map.resize(mapBytes(header));
        map.flush();
        map.write(header.slotOffset(), header.encode(), WriteFlag.NONE);
        map.flush();
    }

    /// Reads the header of a map file.
    ///
    /// @throws BlockException if the file is not a map, or is damaged
    public static MapHeader header(Gate map) throws BlockException {
        String file = map.description();
        ByteBuffer slots = ByteBuffer.allocate((int) Math.min(SECTORS_AT, map.size()));
        map.read(0, slots);
        slots.flip();
        MapHeader newest = null;
        for (int at = 0; at + MapHeader.SLOT_BYTES <= slots.limit(); at += MapHeader.SLOT_BYTES) {
            MapHeader found = MapHeader.decode(slots.slice(at, MapHeader.SLOT_BYTES), file);
            if (found != null && (newest == null || found.sequence() > newest.sequence())) {
                newest = found;
            }
        }
        if (newest == null) {
            throw MapHeader.isMagic(slots)
                    ? new BlockException(
                            Kind.CORRUPT, "%s: both headers of the overlay's map are damaged".formatted(file))
                    : new BlockException(Kind.INVALID, "%s is not the map of an overlay".formatted(file));
        }
        return newest;
    }

    /// Opens the store of an overlay.
    ///
    /// @throws BlockException if it is damaged
    public static DurableStore open(Gate map, Gate data) throws BlockException {
        DurableStore store = new DurableStore(map, data, header(map));
        long damaged = store.load();
        if (damaged != NONE) {
            throw new BlockException(
                    Kind.CORRUPT,
                    "%s: the overlay's map is damaged at 0x%x"
                            .formatted(map.description(), SECTORS_AT + damaged * MapSector.BYTES));
        }
        return store;
    }

    /// Replays the mapping log of a killed process, and starts a new one. Called before any other use.
    public void openLog(@Nullable Gate backing) throws BlockException {
        log.open(new MapReplay(this, backing), readOnly());
    }

    /// The result of a check.
    ///
    /// @param clusters the number of clusters of the disk
    /// @param held how many of them are held
    /// @param damage one message for each fault
    public record Health(long clusters, long held, List<String> damage) {}

    /// Looks for damage.
    ///
    /// @throws BlockException if the header is damaged, or the files cannot be read
    public static Health check(Gate map, Gate data) throws BlockException {
        DurableStore store = new DurableStore(map, data, header(map));
        List<String> damage = new ArrayList<>();
        try {
            for (long damaged = store.load(); damaged != NONE; damaged = store.load(damaged + 1)) {
                damage.add(
                        "the sector at 0x%x of the map is damaged".formatted(SECTORS_AT + damaged * MapSector.BYTES));
            }
        } catch (BlockException e) {
            if (e.kind() != Kind.CORRUPT) {
                throw e;
            }
            damage.add(String.valueOf(e.getMessage()));
        }
        return new Health(store.header.clusters(), store.held.count(), damage);
    }

    private static long sectors(MapHeader header) {
        return Math.ceilDiv(header.clusters(), (long) MapSector.CLUSTERS);
    }

    private static long mapBytes(MapHeader header) {
        return SECTORS_AT + sectors(header) * MapSector.BYTES;
    }

    private long load() throws BlockException {
        if (map.size() < mapBytes(header)) {
            throw tooShort(map, mapBytes(header));
        }
        if (data.size() < header.size()) {
            throw tooShort(data, header.size());
        }
        return load(0);
    }

    private static BlockException tooShort(Gate file, long bytes) {
        return new BlockException(
                Kind.CORRUPT,
                "%s: an overlay's file of %d bytes should have %d".formatted(file.description(), file.size(), bytes));
    }

    /// Reads the map from sector `first` on, skipping holes.
    ///
    /// @return the first damaged sector, or [#NONE]
    private long load(long first) throws BlockException {
        ByteBuffer step = ByteBuffer.allocate(STEP_SECTORS * MapSector.BYTES);
        step.order(ByteOrder.LITTLE_ENDIAN);
        for (long sector = first; sector < changed.size(); ) {
            long rest = Math.min(STEP_SECTORS, changed.size() - sector);
            Extent extent = ExtentLimit.first(map, offset(sector), rest * MapSector.BYTES);
            if (extent.kind() != Extent.Kind.DATA && extent.length() >= MapSector.BYTES) {
                sector += extent.length() / MapSector.BYTES;
                continue;
            }
            map.read(offset(sector), step.clear().limit((int) rest * MapSector.BYTES));
            step.flip();
            for (long end = sector + rest; sector < end; sector++) {
                if (MapSector.decode(step, header.generation(), sector, held) == MapSector.Meaning.DAMAGE) {
                    return sector;
                }
            }
        }
        return NONE;
    }

    private static long offset(long sector) {
        return SECTORS_AT + sector * MapSector.BYTES;
    }

    /// Allocates the whole map of a new store, so that dropping and emptying work on a full file
    /// system.
    public void reserve() throws BlockException {
        map.zero(SECTORS_AT, mapBytes(header) - SECTORS_AT, WriteFlag.NONE);
        reserved.set(0, reserved.size());
        empty();
    }

    @Override
    public void reserve(long from, long to) throws BlockException {
        long end = Math.ceilDiv(to, MapSector.CLUSTERS);
        long first = from / MapSector.CLUSTERS;
        log.prepare();
        if (!reserved.allSet(first, end)) {
            try (var _ = sectorWrites.exclusive(first, end - first)) {
                mapFile.reserve(offset(first), (end - first) * MapSector.BYTES);
            }
            reserved.set(first, end);
        }
    }

    @Override
    public boolean isReserved(long from, long to) {
        return reserved.allSet(from / MapSector.CLUSTERS, Math.ceilDiv(to, MapSector.CLUSTERS)) && log.hasRoom();
    }

    @Override
    public boolean needsSync() {
        return log.isBehind();
    }

    /// Returns the current header.
    public MapHeader header() {
        return header;
    }

    @Override
    public long size() {
        return header.size();
    }

    @Override
    public int clusterBytes() {
        return header.clusterBytes();
    }

    @Override
    public Gate data() {
        return data;
    }

    @Override
    public ClusterBitmap held() {
        return held;
    }

    @Override
    public ClusterBitmap kept() {
        return kept;
    }

    @Override
    public long hold(long from, long to) {
        changing.lock();
        try {
            log.append(header.generation(), from, to);
            long added = held.set(from, to);
            mark(from, to);
            additions.addAndGet(added);
            return added;
        } finally {
            changing.unlock();
        }
    }

    @Override
    public long drop(long from, long to) {
        dropping = true;
        kept.clear(from, to);
        changing.lock();
        try {
            log.append(~header.generation(), from, to);
            long gone = held.clear(from, to);
            mark(from, to);
            return gone;
        } finally {
            changing.unlock();
        }
    }

    private void mark(long from, long to) {
        changed.set(from / MapSector.CLUSTERS, (to - 1) / MapSector.CLUSTERS + 1);
    }

    /// Sets the listener that receives, after each sync, how many clusters have been durably added since the opening.
    public void setSyncListener(LongConsumer listener) {
        syncListener = listener;
    }

    /// Flushes the data, and the backing device if clusters were dropped, before it writes the map.
    @Override
    public void sync(@Nullable Gate backing) throws BlockException {
        lock.lock();
        try {
            checkHeaderKnown();
            long covered = additions.get();
            MappingLog.Position logged = logPosition();
            long next = 0;
            do {
                next = syncSome(next, backing);
            } while (next < changed.size());
            if (unsynced) {
                map.flush();
                unsynced = false;
            }
            log.committed(logged);
            syncListener.accept(covered);
        } catch (BlockException e) {
            log.clear();
            throw e;
        } finally {
            lock.unlock();
        }
    }

    private MappingLog.Position logPosition() {
        changing.lock();
        try {
            return log.position();
        } finally {
            changing.unlock();
        }
    }

    /// Writes one batch of changed sectors from `first` on. After a failure they count as changed
    /// again.
    ///
    /// @return the sector at which to continue
    private long syncSome(long first, @Nullable Gate backing) throws BlockException {
        SectorBatch taken = take(first);
        boolean done = false;
        try {
            if (dropping && backing != null) {
                backing.flush();
            }
            data.flush();
            // An export may report a failed write-back only once.
            written.requireIntact();
            taken.write();
            done = true;
        } finally {
            if (!done) {
                taken.giveBack();
            }
        }
        unsynced |= taken.count > 0;
        return taken.next;
    }

    /// Copies up to [#ROUND_SECTORS] changed sectors from `first` on.
    private SectorBatch take(long first) {
        SectorBatch taken = new SectorBatch(Math.min(ROUND_SECTORS, changed.count()));
        long at = changed.nextSet(first);
        for (; at < changed.size() && taken.count < taken.numbers.length; at = changed.nextSet(at)) {
            changed.clear(at);
            taken.add(at);
        }
        taken.next = at;
        return taken;
    }

    /// A snapshot of map sectors.
    private final class SectorBatch {
        private final long[] numbers;
        private final ByteBuffer bytes;
        private int count;
        private long next;

        SectorBatch(long most) {
            numbers = new long[(int) most];
            bytes = ByteBuffer.allocate(numbers.length * MapSector.BYTES);
            bytes.order(ByteOrder.LITTLE_ENDIAN);
        }

        void add(long number) {
            numbers[count++] = number;
            MapSector.encode(bytes, header.generation(), number, held);
        }

        void giveBack() {
            for (int at = 0; at < count; at++) {
                changed.set(numbers[at]);
            }
        }

        void write() throws BlockException {
            for (int at = 0; at < count; ) {
                int end = at + 1;
                while (end < count && numbers[end] == numbers[end - 1] + 1) {
                    end++;
                }
                int from = at * MapSector.BYTES;
                try (var _ = sectorWrites.exclusive(numbers[at], end - at)) {
                    mapFile.write(offset(numbers[at]), bytes.slice(from, end * MapSector.BYTES - from));
                }
                at = end;
            }
        }
    }

    @Override
    public void empty() throws BlockException {
        empty(header.name());
    }

    /// Drops all clusters and sets a new name, with one write. An overlay on this store must be emptied
    /// first.
    public void empty(MapHeader.Name name) throws BlockException {
        lock.lock();
        try {
            checkHeaderKnown();
            store(header.emptied(name));
            held.clear();
            kept.clear();
            changed.clear();
            dropping = false;
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void nameBacking(String file, String format) throws BlockException {
        lock.lock();
        try {
            checkHeaderKnown();
            store(header.above(file, format));
        } finally {
            lock.unlock();
        }
    }

    /// Durably records another identifier, and keeps the clusters. No request may be in flight.
    public void rename(MapHeader.Name name) throws BlockException {
        if (!name.equals(header.name())) {
            store(header.above(header.backingFile(), header.backingFormat()).withName(name));
        }
    }

    private void store(MapHeader next) throws BlockException {
        // A full disk must fail here, while the valid header is still known.
        if (!spareSlotReserved) {
            mapFile.reserve(next.slotOffset(), MapHeader.SLOT_BYTES);
            spareSlotReserved = true;
        }
        broken = new BlockException(Kind.IO, map.description() + ": the map's header is unknown");
        mapFile.write(next.slotOffset(), next.encode());
        map.flush();
        broken = null;
        header = next;
    }

    private void checkHeaderKnown() throws BlockException {
        if (broken != null) {
            throw broken;
        }
    }

    @Override
    public void close() {}

    @Override
    public void closeLog() throws BlockException {
        log.close();
    }
}
