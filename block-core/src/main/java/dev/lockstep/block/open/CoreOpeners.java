package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.filter.compress.CompressDevice;
import dev.lockstep.block.filter.copyonread.CopyOnReadDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.raw.PartitionTable;
import dev.lockstep.block.raw.RawDevice;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/// The openers of this module's devices, with QEMU's names for their options.
final class CoreOpeners {
    /// The default size of `null-co` and `memory`, in bytes.
    private static final long NULL_BYTES = 1L << 30;

    private CoreOpeners() {}

    static Map<String, Opener> all(Secrets secrets) {
        Map<String, Opener> all = new HashMap<>(own(secrets));
        Formats.all().forEach(format -> all.put(format.name(), new FormatOpener(format)));
        return all;
    }

    private static Map<String, Opener> own(Secrets secrets) {
        LuksOpener luks = new LuksOpener(secrets);
        return Map.ofEntries(
                Map.entry("file", CoreOpeners::file),
                Map.entry("host_device", CoreOpeners::file),
                Map.entry("http", new HttpOpener("http", secrets)),
                Map.entry("https", new HttpOpener("https", secrets)),
                Map.entry("raw", CoreOpeners::raw),
                Map.entry("null-co", CoreOpeners::nothing),
                Map.entry("null-aio", CoreOpeners::nothing),
                Map.entry("memory", CoreOpeners::memory),
                Map.entry("overlay", OverlayOpener::read),
                Map.entry("compress", CoreOpeners::compress),
                Map.entry("copy-on-read", CoreOpeners::copyOnRead),
                Map.entry("quorum", new QuorumOpener(_ -> {})),
                Map.entry("luks", luks),
                Map.entry("qcow2", new Qcow2Opener(luks)),
                Map.entry("qed", QedOpener::read));
    }

    private static Opener.Opening file(NodeOptions options) throws BlockException {
        Path path = path(options);
        NodeOptions.Common common = options.common();
        FileOptions.Locking locking = options.choice("locking", FileOptions.Locking.class, FileOptions.Locking.AUTO);
        Aio aio = options.choice("aio", Aio.class, common.inheritable().aio());
        if (aio == Aio.NATIVE && !common.inheritable().direct()) {
            throw options.invalid("aio=native requires cache.direct=on or --cache=none");
        }
        // These two options apply only to the live migration of a guest.
        boolean _ = options.bool("drop-cache", true);
        boolean _ = options.bool("x-check-cache-dropped", false);
        // Requests are submitted one at a time, which satisfies any maximum.
        long _ = options.number("aio-max-batch", 0, Long.MAX_VALUE, 0);
        FileOptions asked = FileOptions.of(path)
                .with(common.cache())
                .with(locking)
                .with(aio)
                .with(common.inheritable().unmap() ? FileOptions.Discard.UNMAP : FileOptions.Discard.IGNORE);
        if (common.inheritable().forceShare()) {
            if (!common.readOnly()) {
                throw options.invalid("'%s' requires read-only=on".formatted(options.whole("force-share")));
            }
            return () -> FileDevice.open(asked.sharedWithWriters());
        }
        return () -> FileDevice.open(common.readOnly() ? asked.asReadOnly() : asked);
    }

    private static Path path(NodeOptions options) throws BlockException {
        try {
            return Path.of(options.text("filename"));
        } catch (InvalidPathException e) {
            throw options.invalid("'%s': %s".formatted(options.whole("filename"), e.getReason()));
        }
    }

    private static Opener.Opening raw(NodeOptions options) throws BlockException {
        Edge file = options.child("file");
        long offset = options.bytes("offset", 0);
        long size = options.bytes("size", -1);
        if (options.has("partition")) {
            if (options.has("offset") || options.has("size")) {
                throw options.invalid("'partition' cannot be combined with 'offset' or 'size'");
            }
            int number = (int) options.number("partition", 1, Integer.MAX_VALUE, 1);
            int sectorBytes = Math.clamp(options.bytes("sector-size", 0), 0, Integer.MAX_VALUE);
            if (options.has("sector-size") && !PartitionTable.SECTOR_SIZES.contains(sectorBytes)) {
                throw options.invalid("'sector-size' must be one of " + PartitionTable.SECTOR_SIZES);
            }
            return () -> (sectorBytes == 0
                            ? PartitionTable.detect(file.gate(), file.deviceSectorBytes())
                            : new PartitionTable(file.gate(), sectorBytes))
                    .open(number);
        }
        return () -> {
            if (size >= 0) {
                return RawDevice.window(file.gate(), offset, size);
            }
            return offset == 0 ? RawDevice.whole(file.gate()) : RawDevice.from(file.gate(), offset);
        };
    }

    private static Opener.Opening copyOnRead(NodeOptions options) throws BlockException {
        Edge file = options.child("file");
        String bottom = options.textOrNull("bottom");
        return () -> {
            if (bottom == null) {
                return new CopyOnReadDevice(file.gate());
            }
            int layer = file.layer(bottom);
            if (layer == 0) {
                throw options.invalid("'%s' is '%s', which is not an image in this backing chain"
                        .formatted(options.whole("bottom"), bottom));
            }
            return new CopyOnReadDevice(file.gate(), layer);
        };
    }

    private static Opener.Opening nothing(NodeOptions options) throws BlockException {
        long size = options.bytes("size", NULL_BYTES);
        Duration latency = Duration.ofNanos(options.number("latency-ns", 0, Long.MAX_VALUE, 0));
        boolean knownZero = options.bool("read-zeroes", false);
        return () -> new NullDevice(size, latency, knownZero);
    }

    private static Opener.Opening memory(NodeOptions options) throws BlockException {
        long size = options.bytes("size", NULL_BYTES);
        if (size > MemoryDevice.SIZE_MAX) {
            throw options.invalid("'%s' must be at most %d".formatted(options.whole("size"), MemoryDevice.SIZE_MAX));
        }
        return () -> new MemoryDevice(size);
    }

    private static Opener.Opening compress(NodeOptions options) throws BlockException {
        Edge file = options.child("file");
        return () -> new CompressDevice(file.gate());
    }
}
