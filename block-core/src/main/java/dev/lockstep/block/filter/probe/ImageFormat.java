package dev.lockstep.block.filter.probe;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.overlay.MapHeader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Locale;
import java.util.regex.Pattern;

/// An image format, as detected from a file's first sector.
public enum ImageFormat {
    /// QEMU's qcow2, versions 2 and 3.
    QCOW2,
    /// QEMU's first.
    QCOW,
    /// QEMU Enhanced Disk.
    QED,
    /// The map file of a Lockstep overlay, over an image of any format.
    OVERLAY,
    /// VMware's VMDK: a sparse extent or a text descriptor.
    VMDK,
    /// VirtualBox's.
    VDI,
    /// Hyper-V's.
    VHDX,
    /// Virtual PC's dynamic VHD.
    VPC,
    /// Parallels images of both versions.
    PARALLELS,
    /// LUKS encrypted volumes.
    LUKS,
    /// Bochs growing disks.
    BOCHS,
    /// Compressed loop images.
    CLOOP,
    /// Anything else.
    RAW,
    /// Apple disk images (UDIF), which have a trailer instead of a header.
    DMG;

    /// All magic numbers lie within the first sector.
    public static final int PROBE_BYTES = 512;

    private record Mark(ImageFormat format, int offset, String bytes) {
        boolean isIn(String head) {
            return head.startsWith(bytes, offset);
        }
    }

    /// The bytes of each magic number, as ISO 8859-1 characters.
    private static final List<Mark> MARKS = List.of(
            new Mark(QCOW, 0, "QFI\u00fb\0\0\0\u0001"),
            new Mark(QCOW2, 0, "QFI\u00fb"),
            new Mark(QED, 0, "QED\0"),
            new Mark(OVERLAY, 0, MapHeader.MAGIC),
            new Mark(VMDK, 0, "KDMV"),
            new Mark(VMDK, 0, "COWD"),
            new Mark(VMDK, 0, "\u00be\u00ba\u00fe\u00ca\0\0\0\0\u0001\0\0\0\u0002\0\0\0"),
            new Mark(VDI, 0x40, "\u007f\u0010\u00da\u00be"),
            new Mark(VHDX, 0, "vhdxfile"),
            new Mark(VPC, 0, "conectix"),
            new Mark(PARALLELS, 0, "WithoutFreeSpace"),
            new Mark(PARALLELS, 0, "WithouFreSpacExt"),
            new Mark(LUKS, 0, "LUKS\u00ba\u00be"),
            new Mark(BOCHS, 0, "Bochs Virtual HD Image"),
            new Mark(CLOOP, 0, "#!/bin/sh\n#V2.0 Format\nmodprobe cloop"));

    /// Matches a VMDK descriptor by its title or by one of its first keys, after any comments.
    private static final Pattern VMDK_TEXT = Pattern.compile(
            "(?d)(?:\\h*(?:#.*|encoding\\h*=.*)?\\n)*?\\h*(?:#\\h*Disk\\h*DescriptorFile"
                    + "|version\\h*=\\h*\"?[123]\"?\\h*(?:#.*)?\\n|(?:CID\\h*=\\h*\\p{XDigit}+\\s+)?(?:parentCID|createType)\\h*=)",
            Pattern.CASE_INSENSITIVE);

    /// A byte order mark, and the zero bytes of a wide character.
    private static final Pattern ENCODING_BYTES =
            Pattern.compile("^[\\xef\\xbb\\xbf\\xfe\\xff]{2,3}|\\x00{1,3}(?!\\x00)");

    /// Detects the format of an image. As in QEMU, a DMG is recognized only if the file name ends
    /// in `.dmg`, so that a guest cannot change the result by writing to the end of a raw disk.
    public static ImageFormat probe(BlockDevice file, String filename) throws BlockException {
        byte[] head = new byte[(int) Math.min(PROBE_BYTES, file.size())];
        file.read(0, ByteBuffer.wrap(head));
        ImageFormat format = of(head);
        if (format != RAW || !filename.toLowerCase(Locale.ROOT).endsWith(".dmg")) {
            return format;
        }
        // The trailer need not be aligned, and the size may have been rounded up to a sector.
        byte[] tail = new byte[(int) Math.min(2 * PROBE_BYTES, file.size())];
        file.read(file.size() - tail.length, ByteBuffer.wrap(tail));
        return new String(tail, StandardCharsets.ISO_8859_1).contains("koly\0\0\0") ? DMG : RAW;
    }

    /// Probes the format of an image from its first bytes.
    public static ImageFormat of(byte[] head) {
        String text = new String(head, StandardCharsets.ISO_8859_1);
        return MARKS.stream()
                .filter(mark -> mark.isIn(text))
                .map(Mark::format)
                .findFirst()
                .orElse(isVmdkText(text) ? VMDK : RAW);
    }

    /// Also matches UTF-16, so that such a descriptor is rejected by name instead of being read as a raw disk.
    private static boolean isVmdkText(String head) {
        return VMDK_TEXT
                .matcher(ENCODING_BYTES.matcher(head.replace('\r', '\n')).replaceAll(""))
                .lookingAt();
    }

    /// QEMU's name for the format.
    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }
}
