package dev.lockstep.block.vmdk;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Urls;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Parent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.block.table.TableChecker;
import dev.lockstep.block.table.TableDevice;
import dev.lockstep.block.table.TableImage;
import dev.lockstep.block.table.TableMap;
import dev.lockstep.block.vmdk.Descriptor.Extent;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The VMDK image format.
public final class VmdkFormat implements DiskFormat {
    private static final int MAGIC_BYTES = 4;

    @Override
    public String name() {
        return "vmdk";
    }

    @Override
    public Image open(Parts parts) throws BlockException {
        HostFile file = HostFile.ofData(parts.file());
        if (isSparse(file)) {
            return openSparse(parts, file);
        }
        if (SeSparseLayout.matches(file)) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s is one extent of an ESXi snapshot; open its descriptor, the file without -sesparse in its name"
                            .formatted(file.description()));
        }
        DescriptorText text = DescriptorText.whole(file);
        Descriptor descriptor = text.read();
        if (descriptor.extents().isEmpty()) {
            throw Descriptor.invalid(file.description(), "it lists no extents");
        }
        if (!parts.readOnly() && descriptor.extents().stream().anyMatch(Extent::readOnly)) {
            throw file.readOnly("a disk with extents that are RDONLY, NOACCESS or ZERO");
        }
        Gate below = backing(parts, descriptor);
        ContentId id = contentId(parts, text, below);
        List<Image> extents = new ArrayList<>();
        List<Map<String, Object>> facts = new ArrayList<>();
        long start = 0;
        for (Extent extent : descriptor.extents()) {
            Image open = open(parts, extent, text, id, window(below, start, extent.bytes()));
            extents.add(open);
            facts.add(facts(extent, open.facts().clusterBytes(), false));
            start += extent.bytes();
        }
        List<BlockDevice> devices = extents.stream().map(Image::device).toList();
        return new Image(
                devices.size() == 1 ? devices.getFirst() : new SplitDisk(devices, id),
                facts(descriptor, extents.getFirst().facts().clusterBytes(), facts),
                (repair, listener) -> {
                    CheckResult all = CheckResult.CLEAN;
                    for (Image extent : extents) {
                        all = all.plus(extent.checker().check(repair, listener));
                    }
                    return all;
                });
    }

    private static boolean isSparse(HostFile file) throws BlockException {
        byte[] magic = new byte[MAGIC_BYTES];
        file.read(0, ByteBuffer.wrap(magic));
        String text = new String(magic, StandardCharsets.ISO_8859_1);
        return text.equals("KDMV") || text.equals("COWD");
    }

    /// Locates the descriptor, which is either embedded in `file` or all of it.
    static DescriptorText text(HostFile file) throws BlockException {
        return isSparse(file) ? text(file, SparseLayout.read(file)) : DescriptorText.whole(file);
    }

    private static DescriptorText text(HostFile file, SparseLayout layout) {
        return new DescriptorText(file, layout.descriptorStart(), layout.descriptorBytes());
    }

    private Image openSparse(Parts parts, HostFile file) throws BlockException {
        SparseLayout layout = SparseLayout.read(file);
        DescriptorText text = text(file, layout);
        Descriptor descriptor = text.read();
        if (descriptor.extents().size() > 1
                || (layout.size() == 0 && descriptor.extents().stream().anyMatch(extent -> extent.bytes() > 0))) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: the embedded descriptor lists other extents; save it as a file of its own and open that"
                            .formatted(file.description()));
        }
        Extent self = new Extent(false, layout.size(), "", parts.filename(), 0);
        int grain = (int) layout.blockBytes();
        Facts facts = facts(descriptor, grain, List.of(facts(self, grain, layout.packs())));
        Gate below = backing(parts, descriptor);
        return sparse(parts, file, layout, below, facts, text, contentId(parts, text, below));
    }

    private ContentId contentId(Parts parts, DescriptorText text, @Nullable Gate below) {
        return new ContentId(text::changeIdentity, () -> {
            Gate parent = below == null ? null : parts.fileOf(below, name());
            if (parent != null) {
                text.setParentCid(
                        Descriptor.number(text(HostFile.ofData(parent)).read().cid()));
            }
        });
    }

    private Image sparse(
            Parts parts,
            HostFile file,
            SparseLayout layout,
            @Nullable Gate below,
            Facts facts,
            DescriptorText text,
            ContentId id)
            throws BlockException {
        if (!parts.readOnly() && SparseLayout.isSealed(file)) {
            throw file.readOnly("a stream whose directory is at its end");
        }
        Backing backing = new Backing(below);
        TableMap map = new TableMap(file, layout, backing, id);
        TableDevice.openLog(file, map, parts.readOnly());
        long number = Descriptor.number(text.read().cid());
        return new Image(
                new SparseDisk(file, map, backing, parts.readOnly(), number, id),
                facts,
                (repair, listener) -> TableChecker.check(map, repair, listener));
    }

    private @Nullable Gate backing(Parts parts, Descriptor descriptor) throws BlockException {
        if (!descriptor.hasParent()) {
            return parts.backing("", name());
        }
        Parent parent = new Parent(descriptor.parent(), "CID", List.of(cid(Descriptor.number(descriptor.parentCid()))));
        Gate below = parent.open(
                parts, name(), file -> cid(Descriptor.number(text(file).read().cid())));
        // Outside a graph, only an open sparse disk can provide its CID.
        if (below != null && parts.fileOf(below, name()) == null && below.device() instanceof SparseDisk sparse) {
            parent.verify(parts, below.description(), cid(sparse.number()));
        }
        return below;
    }

    private static String cid(long number) {
        return "%08x".formatted(number);
    }

    private static @Nullable Gate window(@Nullable Gate below, long start, long bytes) throws BlockException {
        if (below == null || start >= below.size()) {
            return null;
        }
        return new Gate(RawDevice.window(below, start, Math.min(bytes, below.size() - start)));
    }

    private Image open(Parts parts, Extent extent, DescriptorText text, ContentId id, @Nullable Gate below)
            throws BlockException {
        return switch (extent.type()) {
            case "ZERO" -> whole(new NullDevice(extent.bytes(), Duration.ZERO, true));
            case "FLAT", "VMFS" -> {
                RawDevice flat = RawDevice.window(
                        parts.extent(Descriptor.localPath(extent.file())), extent.offset(), extent.bytes());
                yield whole(parts.readOnly() ? flat : new FlatExtent(flat, id));
            }
            case "SPARSE", "VMFSSPARSE" -> {
                HostFile file = HostFile.ofData(parts.extent(Descriptor.localPath(extent.file())));
                SparseLayout layout = SparseLayout.read(file);
                requireSize(parts, extent, layout.size());
                yield sparse(parts, file, layout, below, Facts.ofBlocks(layout.blockBytes()), text, id);
            }
            case "SESPARSE" -> {
                HostFile file = HostFile.ofData(parts.extent(Descriptor.localPath(extent.file())));
                if (!parts.readOnly()) {
                    throw file.readOnly("a SESPARSE snapshot");
                }
                SeSparseLayout layout = SeSparseLayout.read(file);
                requireSize(parts, extent, layout.size());
                yield TableImage.open(name(), file, layout, below, true, Facts.ofBlocks(layout.blockBytes()));
            }
            default ->
                throw Descriptor.invalid(
                        parts.file().description(),
                        "extents of the type %s are not supported".formatted(extent.type()));
        };
    }

    private static void requireSize(Parts parts, Extent extent, long actual) throws BlockException {
        if (actual != extent.bytes()) {
            throw Descriptor.invalid(
                    parts.file().description(),
                    "it gives %s a size of %d bytes, but that extent has %d"
                            .formatted(extent.file(), extent.bytes(), actual));
        }
    }

    private static Image whole(BlockDevice device) {
        return new Image(device, Facts.ofBlocks(0), (_, _) -> CheckResult.CLEAN);
    }

    private static Map<String, Object> facts(Extent extent, int clusterBytes, boolean packed) {
        Map<String, Object> facts = new LinkedHashMap<>();
        if (packed) {
            facts.put("compressed", true);
        }
        facts.put("virtual-size", extent.bytes());
        facts.put("filename", Urls.redact(extent.file()));
        if (clusterBytes > 0) {
            facts.put("cluster-size", clusterBytes);
        }
        facts.put("format", extent.type());
        return facts;
    }

    private Facts facts(Descriptor descriptor, int clusterBytes, List<Map<String, Object>> extents) {
        Map<String, Object> specific = new LinkedHashMap<>();
        specific.put("cid", Descriptor.number(descriptor.cid()));
        specific.put("parent-cid", Descriptor.number(descriptor.parentCid()));
        specific.put("create-type", descriptor.value("createtype"));
        specific.put("extents", extents);
        String parent = descriptor.parent();
        return parent.isEmpty()
                ? new Facts(clusterBytes, null, null, false, specific)
                : new Facts(clusterBytes, parent, name(), false, specific);
    }

    @Override
    public List<Setting> settings() {
        return VmdkCreator.SETTINGS;
    }

    @Override
    public void create(NewDisk disk) throws BlockException {
        new VmdkCreator(disk).create();
    }
}
