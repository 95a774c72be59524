package dev.lockstep.control.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.List;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;

/// Recognises storage that is in use by the magic numbers of partition tables, file systems and volume managers.
final class Signatures {
    private record Signature(String name, ByteBuffer magic, LongStream offsets) {
        Signature(String name, byte[] magic, long... offsets) {
            this(name, ByteBuffer.wrap(magic), LongStream.of(offsets));
        }
    }

    private Signatures() {}

    /// Returns what the storage contains, or null if it has no signature. It reads less than 1 MiB.
    static @Nullable String find(Gate storage) throws BlockException {
        for (Signature signature : known(storage.size())) {
            for (long offset : signature.offsets().toArray()) {
                if (read(storage, offset, signature.magic().remaining()).equals(signature.magic())) {
                    return signature.name();
                }
            }
        }
        // XFS, LUKS, SquashFS, BlueStore and the image formats are among those that begin with their magic number.
        return read(storage, 0, Integer.BYTES).getInt() == 0 ? null : "a header in its first sector";
    }

    private static List<Signature> known(long size) {
        long lastPage = (size & -4096) - 4096;
        long[] uberblocks = LongStream.range(128, 256).map(kib -> kib << 10).toArray();
        return List.of(
                new Signature("a GPT partition table", text("EFI PART"), 512, 4096, size - 512, size - 4096),
                new Signature("a partition table or a boot sector", hex("55aa"), 510),
                new Signature("an LVM label", text("LABELONE"), 0, 512, 1024, 1536),
                new Signature("an md superblock", hex("fc4e2ba9"), 0, 4096, lastPage - 4096, (size & -65536) - 65536),
                new Signature("DRBD metadata", hex("837402"), lastPage + 60),
                new Signature("a bcache superblock", hex("c68573f6"), 4120),
                new Signature("a LUKS header", hex("534b554cbabe"), 0x4000),
                new Signature("a ZFS label", hex("0cb1ba0000000000"), uberblocks),
                new Signature("a Stratis label", text("!Stra0tis"), 516, 4612),
                new Signature("a VMFS volume", hex("0dd001c0"), 1 << 20),
                new Signature("a VHD image", text("conectix"), size - 512),
                new Signature("swap space", text("SWAPSPACE2"), 4086, 8182, 16374, 65526),
                new Signature("a hibernation image", text("S1SUSPEND"), 4086, 8182, 16374, 65526),
                new Signature("an ext2, ext3 or ext4 file system", hex("53ef"), 1080),
                new Signature("a Btrfs file system", text("_BHRfS_M"), 0x10040),
                new Signature("an F2FS file system", hex("1020f5f2"), 1024),
                new Signature("an EROFS file system", hex("e2e1f5e0"), 1024),
                new Signature("an HFS+ file system", text("H+"), 1024),
                new Signature("a NILFS2 file system", hex("3434"), 1030),
                new Signature("a Minix file system", hex("8f13"), 1040),
                new Signature("a JFS file system", text("JFS1"), 0x8000),
                new Signature("a ReiserFS file system", text("ReIsEr"), 0x10034),
                new Signature("a GFS2 file system", hex("01161970"), 0x10000),
                new Signature("an OCFS2 file system", text("OCFSV2"), 1024, 2048, 4096, 8192),
                new Signature("an ISO 9660 file system", text("CD001"), 0x8001),
                new Signature("a UDF file system", text("BEA01"), 0x8001));
    }

    private static byte[] text(String magic) {
        return magic.getBytes(StandardCharsets.US_ASCII);
    }

    private static byte[] hex(String magic) {
        return HexFormat.of().parseHex(magic);
    }

    /// Returns zeroes for a range outside the storage.
    private static ByteBuffer read(Gate storage, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        if (offset >= 0 && offset + length <= storage.size()) {
            storage.read(offset, bytes.duplicate());
        }
        return bytes;
    }
}
