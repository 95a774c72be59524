package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Units;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.qcow2.codec.ClusterCodec;
import dev.lockstep.block.qcow2.layout.CompressionType;
import dev.lockstep.block.qcow2.layout.EncryptionExtension;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.HeaderBuilder;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// The disk of a new qcow2 image, which can only be written. Requests may come concurrently and in any order.
///
/// The first data for a cluster is final, and later data for it is ignored. Reads return zeroes. A backup job relies
/// on both when its background copy passes a cluster that a guest's write has just saved: it reads that cluster from
/// the target and writes it back.
final class ImageWriter implements BlockDevice {
    /// The space of an encrypted image's LUKS header.
    static final int LUKS_BYTES = (int) ImageLayout.GEOMETRY.clusterEnd(LuksVolume.OVERHEAD_BYTES);

    private static final int CLUSTER_BYTES = ImageLayout.CLUSTER_BYTES;
    private static final int STEP_CLUSTERS = Checksum.CHUNK_BYTES / CLUSTER_BYTES;
    private static final int PARTIAL_CLUSTERS_MAX = 1024;

    /// A cluster of which only some bytes have arrived.
    private record Partial(ByteBuffer bytes, BitSet filled) {}

    private final NewImage image;
    private final Closer resources;
    private final Upload upload;
    private final ChunkAssembler file;
    private final ImageLayout layout;
    private final @Nullable SectorCipher cipher;

    /// The clusters that have their data. It guards itself and [#partial].
    private final ClusterBitmap stored;

    private final Map<Long, Partial> partial = new HashMap<>();
    private final AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();

    /// @param resources has the upload, and is closed with this device
    /// @param key null for an image in plain text
    ImageWriter(NewImage image, Upload upload, @Nullable EncryptionKey key, Closer resources) throws IOException {
        this.image = image;
        this.upload = upload;
        this.resources = resources;
        stored = new ClusterBitmap(ImageLayout.GEOMETRY.clusters(image.sizeBytes()));
        file = resources.add(new ChunkAssembler(upload, ImageLayout.bytesMax(image.sizeBytes())));
        int luksBytes = key == null ? 0 : LUKS_BYTES;
        layout = resources.add(new ImageLayout(file, image.sizeBytes(), CLUSTER_BYTES + luksBytes));
        cipher = key == null ? null : writeLuksHeader(key, luksBytes);
    }

    private SectorCipher writeLuksHeader(EncryptionKey key, int bytes) throws IOException {
        try (MemoryDevice memory = new MemoryDevice(bytes)) {
            SectorCipher created =
                    LuksVolume.create(new Gate(memory), 0, key.slot()).cipher();
            ByteBuffer header = ByteBuffer.allocate(bytes);
            memory.read(0, header);
            file.put(CLUSTER_BYTES, header.flip());
            return created;
        }
    }

    @Override
    public String description() {
        return image.file();
    }

    @Override
    public long size() {
        return image.sizeBytes();
    }

    @Override
    public void read(long offset, ByteBuffer target) {
        Zeroes.put(target);
    }

    /// Reports one hole, so that the server does not read the whole disk to check that its job's target is blank.
    @Override
    public List<Extent> extents(long offset, long length) {
        return List.of(Extent.of(offset, length, Extent.Kind.HOLE));
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        try {
            for (long at = offset; source.hasRemaining(); ) {
                file.awaitCapacity();
                int within = (int) (at % CLUSTER_BYTES);
                int whole = within > 0 ? 0 : Math.min(STEP_CLUSTERS, source.remaining() / CLUSTER_BYTES);
                int length = whole > 0 ? whole * CLUSTER_BYTES : Math.min(source.remaining(), CLUSTER_BYTES - within);
                ByteBuffer data = source.slice(source.position(), length);
                if (whole > 0) {
                    store(at / CLUSTER_BYTES, whole, data);
                } else {
                    collect(at, data);
                }
                source.position(source.position() + length);
                at += length;
            }
        } catch (IOException e) {
            throw failed(e);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        long end = offset + length;
        long first = Math.min(end, ImageLayout.GEOMETRY.clusterEnd(offset));
        long last = Math.max(first, ImageLayout.GEOMETRY.clusterStart(end));
        try {
            collect(offset, ByteBuffer.allocate((int) (first - offset)));
            for (long at = first; at < last; at += ImageLayout.GEOMETRY.l2Coverage()) {
                store(
                        at / CLUSTER_BYTES,
                        (int) Math.min(ImageLayout.GEOMETRY.l2Entries(), (last - at) / CLUSTER_BYTES),
                        null);
            }
            collect(last, ByteBuffer.allocate((int) (end - last)));
        } catch (IOException e) {
            throw failed(e);
        }
    }

    /// Adds a part of one cluster, and stores the cluster once it is complete.
    private void collect(long offset, ByteBuffer data) throws IOException {
        long cluster = offset / CLUSTER_BYTES;
        int within = (int) (offset % CLUSTER_BYTES);
        Partial found;
        synchronized (stored) {
            if (!data.hasRemaining() || stored.get(cluster)) {
                return;
            }
            found = partial.computeIfAbsent(
                    cluster, _ -> new Partial(ByteBuffer.allocate(CLUSTER_BYTES), new BitSet()));
            if (partial.size() > PARTIAL_CLUSTERS_MAX) {
                throw incomplete();
            }
            found.bytes().put(within, data, 0, data.remaining());
            found.filled().set(within, within + data.remaining());
            if (found.filled().cardinality() < Math.min(CLUSTER_BYTES, size() - cluster * CLUSTER_BYTES)) {
                return;
            }
        }
        store(cluster, 1, Zeroes.fill(found.bytes()) ? null : found.bytes());
    }

    private IOException incomplete() {
        return new IOException(
                "cannot write %s: the source has sent only parts of some clusters".formatted(image.file()));
    }

    /// Stores those of the clusters that have no data yet.
    ///
    /// @param data null for zeroes
    private void store(long first, int count, @Nullable ByteBuffer data) throws IOException {
        long end = first + count;
        for (long to = first; to < end; ) {
            long from;
            synchronized (stored) {
                from = Math.min(end, stored.nextClear(to, end));
                if (from == end) {
                    return;
                }
                to = Math.min(end, stored.nextSet(from, end));
                long _ = stored.set(from, to);
                partial.keySet().removeIf(stored::get);
            }
            // An image without a backing file reads as zeroes already.
            if (data != null || image.backing() != null) {
                long[] words = new long[(int) (to - from)];
                if (data == null) {
                    Arrays.fill(words, L2Entry.ZERO);
                } else {
                    append(data.slice((int) (from - first) * CLUSTER_BYTES, words.length * CLUSTER_BYTES), words);
                }
                layout.map(from, words);
            }
        }
    }

    /// Appends at most [#STEP_CLUSTERS] clusters, and sets their L2 entries in `words`.
    private void append(ByteBuffer data, long[] words) throws IOException {
        if (image.compressed()) {
            appendCompressed(data, words);
            return;
        }
        long offset = appendPlain(data);
        Arrays.setAll(words, index -> (offset + (long) index * CLUSTER_BYTES) | L2Entry.COPIED);
    }

    private long appendPlain(ByteBuffer data) throws IOException {
        long offset = layout.reserve(data.remaining());
        if (cipher == null) {
            file.put(offset, data);
            return offset;
        }
        ByteBuffer encrypted = ChunkAssembler.BUFFERS.take();
        cipher.encrypt(offset, data, encrypted.clear());
        file.put(offset, encrypted.flip());
        ChunkAssembler.BUFFERS.giveBack(encrypted);
        return offset;
    }

    /// Incompressible clusters must be aligned, so they follow the others instead of leaving gaps between them.
    private void appendCompressed(ByteBuffer data, long[] words) throws IOException {
        ByteBuffer buffer = ChunkAssembler.BUFFERS.take().clear();
        ByteBuffer cluster = buffer.slice(0, CLUSTER_BYTES);
        ByteBuffer packed = buffer.slice(CLUSTER_BYTES, CLUSTER_BYTES - 1);
        for (int index = 0; index < words.length; index++) {
            cluster.clear().put(0, data, index * CLUSTER_BYTES, CLUSTER_BYTES);
            if (ClusterCodec.zstd().compress(cluster, packed.clear())) {
                words[index] = layout.appendCompressed(packed.flip());
            }
        }
        ChunkAssembler.BUFFERS.giveBack(buffer);
        for (int index = 0; index < words.length; index++) {
            if (words[index] == 0) {
                words[index] = appendPlain(data.slice(index * CLUSTER_BYTES, CLUSTER_BYTES)) | L2Entry.COPIED;
            }
        }
    }

    private BlockException failed(IOException cause) {
        BlockException error = cause instanceof BlockException block
                ? block
                : new BlockException(BlockException.Kind.IO, FileErrors.describe(cause), cause);
        failure.compareAndSet(null, error);
        return error;
    }

    /// Fails the requests that wait for the storage.
    void cancel() {
        upload.cancel();
    }

    /// Throws the first error of a request. The image becomes durable only with [#finish].
    @Override
    public void flush() throws BlockException {
        BlockException first = failure.get();
        if (first != null) {
            throw first;
        }
    }

    /// Completes the image durably, and returns its entry for the manifest. No request may be in flight.
    Manifest.Image finish() throws IOException {
        flush();
        if (!partial.isEmpty()) {
            throw incomplete();
        }
        HeaderBuilder header = Header.builder()
                .size(Math.ceilDiv(size(), Units.SECTOR_BYTES) * Units.SECTOR_BYTES)
                .clusterBits(ImageLayout.GEOMETRY.clusterBits())
                .compression(image.compressed() ? CompressionType.ZSTD : CompressionType.DEFLATE)
                .backing(image.backing(), image.backing() == null ? null : "qcow2")
                .encryption(cipher == null ? null : new EncryptionExtension(CLUSTER_BYTES, LuksVolume.OVERHEAD_BYTES));
        long length = layout.appendTables(header);
        file.put(
                0,
                ByteBuffer.allocate(CLUSTER_BYTES).put(header.build().encode()).clear());
        Manifest.Image entry = new Manifest.Image(
                image.backing(), length, file.finish(length), image.compressed(), image.encrypted(), true);
        upload.finish(entry);
        return entry;
    }

    @Override
    public void close() throws BlockException {
        try {
            resources.close();
        } catch (IOException e) {
            throw failed(e);
        }
    }
}
