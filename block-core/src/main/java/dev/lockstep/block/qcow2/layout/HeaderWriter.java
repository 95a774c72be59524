package dev.lockstep.block.qcow2.layout;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.nio.BufferOverflowException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import org.jspecify.annotations.Nullable;

/// Encodes a header: its fields, extensions and backing file name.
final class HeaderWriter {
    /// The smallest cluster that holds two long names and everything else.
    private static final int SUFFICIENT_CLUSTER_BYTES = 4096;

    private static final int FEATURE_NAME_TABLE_BYTES = Feature.values().length * HeaderFormat.FEATURE_NAME_BYTES;

    private final Header header;
    private final byte[] name;
    private final int fieldBytes;
    private final ByteBuffer extensions;

    HeaderWriter(Header header) throws BlockException {
        this.header = header;
        name = bytes(header.backingFile());
        fieldBytes = header.version() == 2
                ? HeaderFormat.V2_BYTES
                : HeaderFormat.KNOWN_BYTES + header.unknownFields().remaining();
        extensions = ByteBuffer.allocate(header.clusterBytes());
        try {
            extensions();
        } catch (BufferOverflowException e) {
            throw tooLong();
        }
        if (fieldBytes + extensions.remaining() + name.length > header.clusterBytes()) {
            throw tooLong();
        }
    }

    private BlockException tooLong() {
        return new BlockException(
                Kind.INVALID,
                "the qcow2 header with its extensions does not fit into a cluster of %d bytes:"
                                .formatted(header.clusterBytes())
                        + " shorten the backing file's name or use larger clusters");
    }

    /// Encodes all parts consecutively, as in a new image.
    ByteBuffer write() {
        return write(fieldBytes, fieldBytes + extensions.remaining());
    }

    /// Puts what does not fit into the first sector where the current header has nothing. The backing
    /// file name alternates between the start and the end of the cluster, so both names fit whenever
    /// the cluster is large enough.
    HeaderRewrite rewrite(HeaderSpace used) {
        int extensionsEnd = fieldBytes + extensions.remaining();
        int start = SECTOR_BYTES;
        int end = extensionsEnd + name.length;
        ByteBuffer out = write();
        if (used.overlaps(start, end)) {
            boolean nameMoves = extensionsEnd <= SECTOR_BYTES;
            boolean allMoves = !nameMoves && fieldBytes <= SECTOR_BYTES && header.version() > 2;
            int bytes = nameMoves ? name.length : extensions.remaining() + name.length;
            int last = header.clusterBytes() - bytes;
            int place = nameMoves ? last : HeaderSpace.sectorEnd(used.end());
            if (place >= used.end() && place <= last && (nameMoves || allMoves)) {
                int nameAt = place + bytes - name.length;
                out = write(nameMoves ? fieldBytes : place, nameAt);
                start = place;
                end = place + bytes;
            }
        }
        return new HeaderRewrite(
                start, out.slice(start, Math.max(0, end - start)), out.slice(0, SECTOR_BYTES), used.beyond(start, end));
    }

    private ByteBuffer write(int extensionsAt, int nameAt) {
        ByteBuffer out = ByteBuffer.allocate(header.clusterBytes());
        fields(out, extensionsAt);
        out.put(extensionsAt, extensions, 0, extensions.limit());
        int end = extensionsAt + extensions.limit();
        if (name.length > 0) {
            out.putLong(HeaderFormat.BACKING_FILE_OFFSET, nameAt);
            out.putInt(HeaderFormat.BACKING_FILE_SIZE, name.length);
            out.put(nameAt, name);
            end = nameAt + name.length;
        }
        return out.position(0).limit(HeaderSpace.sectorEnd(end));
    }

    private void extensions() {
        extension(HeaderFormat.BACKING_FORMAT, header.backingFormat());
        extension(HeaderFormat.DATA_FILE, header.externalDataFile());
        encryption();
        bitmaps();
        for (UnknownExtension unknown : header.unknownExtensions()) {
            extension(unknown.type(), unknown.data());
        }
        featureNames();
        extensions.putInt(HeaderFormat.EXTENSIONS_END).putInt(0).flip();
    }

    private void fields(ByteBuffer out, int headerBytes) {
        out.putInt(Header.MAGIC).putInt(header.version());
        out.putLong(0).putInt(0);
        out.putInt(header.clusterBits()).putLong(header.size());
        out.putInt(header.encryption() == null ? 0 : HeaderFormat.CRYPT_LUKS);
        out.putInt(header.l1Entries()).putLong(header.l1Offset());
        out.putLong(header.refcountTableOffset()).putInt(header.refcountTableClusters());
        out.putInt(header.snapshotCount()).putLong(header.snapshotsOffset());
        if (header.version() == 2) {
            return;
        }
        Features features = header.features();
        out.putLong(features.incompatible());
        out.putLong(features.compatible());
        out.putLong(features.autoclear());
        out.putInt(header.refcountOrder());
        ByteBuffer unknown = header.unknownFields();
        out.putInt(headerBytes);
        out.put((byte) header.compression().code());
        out.position(HeaderFormat.KNOWN_BYTES);
        out.put(unknown);
    }

    private void encryption() {
        EncryptionExtension luks = header.encryption();
        if (luks != null) {
            ByteBuffer data = ByteBuffer.allocate(EncryptionExtension.BYTES);
            data.putLong(luks.offset()).putLong(luks.bytes());
            extension(HeaderFormat.ENCRYPTION, data.flip());
        }
    }

    private void bitmaps() {
        BitmapsExtension bitmaps = header.bitmaps();
        if (bitmaps != null) {
            ByteBuffer data = ByteBuffer.allocate(BitmapsExtension.BYTES);
            data.putInt(bitmaps.count()).putInt(0);
            data.putLong(bitmaps.directoryBytes()).putLong(bitmaps.directoryOffset());
            extension(HeaderFormat.BITMAPS, data.flip());
        }
    }

    /// The feature name table only improves other programs' error messages. It is omitted if it would
    /// push anything else out of the first sector.
    private void featureNames() {
        int end = fieldBytes + extensions.position() + HeaderFormat.EXTENSION_BYTES;
        int table = HeaderFormat.EXTENSION_BYTES + FEATURE_NAME_TABLE_BYTES;
        boolean near = end + name.length <= SECTOR_BYTES || header.clusterBytes() < SUFFICIENT_CLUSTER_BYTES;
        int beside = near ? name.length : 0;
        if (header.version() > 2 && end + table + beside <= SECTOR_BYTES) {
            writeFeatureNames();
        }
    }

    private void writeFeatureNames() {
        ByteBuffer table = ByteBuffer.allocate(FEATURE_NAME_TABLE_BYTES);
        for (Feature feature : Feature.values()) {
            int start = table.position();
            table.put((byte) feature.group().code()).put((byte) feature.bit());
            table.put(bytes(feature.label()));
            table.position(start + HeaderFormat.FEATURE_NAME_BYTES);
        }
        extension(HeaderFormat.FEATURE_NAME_TABLE, table.flip());
    }

    private void extension(int type, @Nullable String text) {
        if (text != null) {
            extension(type, ByteBuffer.wrap(bytes(text)));
        }
    }

    private void extension(int type, ByteBuffer data) {
        int bytes = data.remaining();
        extensions.putInt(type).putInt(bytes).put(data);
        extensions.put(new byte[HeaderFormat.padded(bytes) - bytes]);
    }

    private static byte[] bytes(@Nullable String text) {
        return text == null ? new byte[0] : text.getBytes(StandardCharsets.UTF_8);
    }
}
