package dev.lockstep.cli.nbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.open.Option.Whole;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.control.Daemon;
import dev.lockstep.control.node.StartNodes;
import dev.lockstep.control.ondemand.ImageOpener;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumNotes;
import dev.lockstep.image.UserObjects;
import dev.lockstep.image.switches.SwitchStore;
import dev.lockstep.nbd.MarkedBytes;
import dev.lockstep.nbd.MetaContext;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The disk options of `lockstep nbd`. Also opens the disk.
final class NbdImage {
    /// The directory for snapshot files unless TMPDIR is set. It is on a disk because the files may grow large.
    private static final String SNAPSHOT_DIRECTORY = "/var/tmp";

    /// The values of `--discard`, in both of qemu-nbd's spellings.
    private enum Discard {
        IGNORE,
        OFF,
        UNMAP,
        ON;

        private boolean unmaps() {
            return this == UNMAP || this == ON;
        }
    }

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description = "The image format. Default: raw for *.raw, or else detected.")
    private @Nullable String format;

    @Option(
            names = "--image-opts",
            description = "Treat FILE as a list of options, such as%n"
                    + "driver=raw,offset=1M,file.filename=PATH.%nDouble a comma to include it in a "
                    + "value.")
    private boolean imageOptions;

    @Option(
            names = {"-o", "--offset"},
            paramLabel = "BYTES",
            description = "Start the export at this offset in the image.")
    private Converters.@Nullable Bytes offset;

    @Option(
            names = {"-P", "--partition"},
            paramLabel = "NUMBER",
            description = "Export only this partition of an MBR or GPT disk. Logical partitions begin at 5.")
    private @Nullable Integer partition;

    @Option(
            names = "--sector-size",
            paramLabel = "BYTES",
            description = "The sector size of the partition table. Default: the GPT's, the device's, or 512.")
    private Converters.@Nullable Bytes sectorSize;

    @Option(
            names = {"-r", "--read-only"},
            description = "Export the disk read-only.")
    private boolean readOnly;

    @Option(
            names = {"-s", "--snapshot"},
            description =
                    "Do not modify FILE. Writes go to a temporary file in TMPDIR or /var/tmp, and are discarded on exit. Without -t, the server waits a minute for a client whose connection has broken.")
    private boolean snapshot;

    @Option(
            names = {"-l", "--load-snapshot"},
            paramLabel = "SNAPSHOT",
            description =
                    "Export an internal snapshot, read-only. Give its ID or name, or snapshot.id=ID,snapshot.name=NAME.")
    private @Nullable String internalSnapshot;

    @Option(
            names = {"-B", "--bitmap"},
            paramLabel = "NAME",
            description = "Expose the dirty bitmap NAME of the image, or of the nearest backing file that has it, as "
                    + "qemu:dirty-bitmap:NAME. May be repeated.")
    private List<String> bitmaps = new ArrayList<>();

    @Option(
            names = "--cache",
            paramLabel = "MODE",
            description =
                    "The cache mode: writeback (the default), none (O_DIRECT), writethrough, directsync or unsafe.")
    private CacheMode cache = CacheMode.WRITEBACK;

    @Option(
            names = {"-n", "--nocache"},
            description = "The same as --cache=none; with --cache=writethrough or directsync, the same as directsync.")
    private boolean noCache;

    @Option(
            names = "--aio",
            paramLabel = "MODE",
            description = "The I/O engine for direct I/O. 'threads' uses one thread for each request. 'auto' (the "
                    + "default), 'native' and 'io_uring' all use Linux native AIO where it is available. 'native' "
                    + "requires --cache=none or directsync.")
    private @Nullable Aio aio;

    @Option(
            names = "--discard",
            paramLabel = "MODE",
            description = "How to handle trim requests: unmap (or on) frees the space; ignore (or off, the default) "
                    + "does nothing.")
    private Discard discard = Discard.IGNORE;

    @Option(
            names = "--detect-zeroes",
            paramLabel = "MODE",
            description = "How to handle writes that contain only zeroes: off (the default) writes them as data, on "
                    + "converts them to write-zeroes, and unmap (with --discard=unmap) also frees the space.")
    private DetectZeroes detectZeroes = DetectZeroes.OFF;

    /// Whether the disk is only read, and its clients write to overlays.
    boolean isTemplate;

    /// Whether the disk's export is read-only.
    boolean readOnly() {
        return readOnly || internalSnapshot != null || isTemplate;
    }

    /// Returns how long a server without `-t` waits for a client whose connection has broken. With `-s`, its exit
    /// discards that client's writes.
    Duration reconnectTime() {
        return snapshot && !readOnly() && CalledAs.PROCESS.awaitsReconnect() ? Duration.ofMinutes(1) : Duration.ZERO;
    }

    /// Returns the metadata contexts of the bitmaps that `-B` names.
    List<MetaContext> contexts(OpenImage image) throws BlockException {
        List<MetaContext> contexts = new ArrayList<>();
        for (String name : bitmaps) {
            DirtyBitmap bitmap = image.bitmap(name);
            contexts.add(MetaContext.dirtyBitmap(name, MarkedBytes.of(bitmap)));
        }
        return contexts;
    }

    /// Whether a disk option was given that qemu-nbd rejects with `-L`.
    boolean isGiven() {
        return format != null
                || imageOptions
                || internalSnapshot != null
                || !bitmaps.isEmpty()
                || aio != null
                || partition != null;
    }

    /// Rejects invalid combinations of options before anything is opened.
    void check() {
        CacheMode mode = mode();
        boolean direct = mode == CacheMode.NONE || mode == CacheMode.DIRECTSYNC;
        if (detectZeroes == DetectZeroes.UNMAP && !discard.unmaps()) {
            throw new UsageError("--detect-zeroes=unmap needs --discard=unmap as well");
        }
        if (aio == Aio.NATIVE && !direct) {
            throw new UsageError("--aio=native needs --cache=none or directsync as well");
        }
        if (!bitmaps.isEmpty() && (offset != null || partition != null)) {
            throw new UsageError("-B cannot be used with -o or -P, because a bitmap describes the whole disk");
        }
        if (partition != null && offset != null) {
            throw new UsageError("-P and -o cannot be used together");
        }
        if (partition == null && sectorSize != null) {
            throw new UsageError("--sector-size needs -P as well");
        }
        if (internalSnapshot != null && format != null && !format.equals("qcow2")) {
            throw new UsageError("-l: a %s image has no internal snapshots".formatted(format));
        }
        if (internalSnapshot != null && snapshot) {
            throw new UsageError("-l exports a read-only snapshot: omit -s");
        }
    }

    /// Opens the disk, except for the gate that clients use.
    ///
    /// @param objects the objects that its options may refer to
    /// @param monitor receives its nodes
    OpenImage open(String file, UserObjects objects, NbdMonitor monitor) throws IOException {
        if (format != null) {
            checkFormat(format);
        }
        Options named = tree(new ImageSpec(file, format, imageOptions));
        Options window = window();
        boolean hasWindow = !window.isEmpty();
        Options disk = hasWindow ? window.with("file", named) : named;
        // An internal snapshot stays in the named image.
        StartNodes start = new StartNodes(
                SwitchStore.HOST,
                monitor.name(),
                internalSnapshot == null ? Map.of("", disk) : Map.of(),
                Set.of(""),
                _ -> defaults().readOnly());
        StartNodes.Origin origin = start.origin("");
        Options tree = Objects.requireNonNull(start.options("", disk));
        hasWindow &= tree.equals(disk);
        boolean isProtected = !defaults().readOnly() && BaseRule.warnIfProtected(tree);
        readOnly |= isProtected;
        OpenImage image;
        try {
            image = OpenImage.open(monitor.graph(objects), hasWindow ? named : tree, defaults(), Drivers.all(objects));
        } catch (BlockException e) {
            throw origin == null ? e : origin.explain(e);
        }
        image.warnOfGuesses();
        monitor.setOrigin(snapshot ? null : origin);
        boolean done = false;
        try {
            if (isProtected) {
                // The overlay may be the disk's own snapshot, whose clients must not receive older data.
                QuorumNotes.of(image.graph(), image.image()).check(true);
            }
            if (snapshot) {
                image.snapshot(temporaryStore());
            }
            if (hasWindow) {
                image.cover(snapshot && !readOnly() ? window.with("read-only", "off") : window);
            }
            if (!readOnly() && writesThrough()) {
                image.writeThrough();
            }
            done = true;
            return image;
        } finally {
            if (!done) {
                image.close();
            }
        }
    }

    /// Returns the options of the node that `-P` or `-o` puts on an image, for [OpenImage#cover], or none.
    private Options window() {
        Options raw = Options.EMPTY.with("driver", "raw");
        if (partition != null) {
            Options window = raw.with("partition", new Whole(partition));
            return sectorSize == null ? window : window.with("sector-size", new Whole(sectorSize.count()));
        }
        return offset == null || offset.count() == 0 ? Options.EMPTY : raw.with("offset", new Whole(offset.count()));
    }

    private CacheMode mode() {
        if (!noCache) {
            return cache;
        }
        return cache == CacheMode.WRITETHROUGH || cache == CacheMode.DIRECTSYNC ? CacheMode.DIRECTSYNC : CacheMode.NONE;
    }

    private boolean writesThrough() {
        return mode() == CacheMode.WRITETHROUGH || mode() == CacheMode.DIRECTSYNC;
    }

    static BufferStore temporaryStore() {
        return BufferStore.unnamedIn(Path.of(System.getenv().getOrDefault("TMPDIR", SNAPSHOT_DIRECTORY)));
    }

    /// Returns the opener of a directory's images, or of a template's overlays.
    ImageOpener opener(Graph graph, @Nullable Daemon daemon, UserObjects objects) {
        return new ImageOpener(graph, daemon, Drivers.all(objects), defaults(readOnly), !readOnly && writesThrough());
    }

    /// Returns the options that every image of a directory has.
    Options commonOptions(@Nullable String file) {
        if (imageOptions != (file != null)) {
            throw new UsageError(
                    "--directory replaces FILE: omit it, or give --image-opts and options for every image");
        }
        if (file != null) {
            return tree(new ImageSpec(file, format, true));
        }
        return format == null ? Options.EMPTY : Options.EMPTY.with("driver", format);
    }

    private Inherited defaults() {
        return defaults(readOnly() || snapshot);
    }

    private Inherited defaults(boolean isRead) {
        CacheMode mode = mode();
        return new Inherited(
                isRead,
                mode == CacheMode.NONE || mode == CacheMode.DIRECTSYNC,
                mode == CacheMode.UNSAFE,
                false,
                discard.unmaps(),
                isRead ? DetectZeroes.OFF : detectZeroes,
                aio == null ? Aio.AUTO : aio);
    }

    private Options tree(ImageSpec spec) {
        try {
            return spec.tree(internalSnapshot);
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    private static void checkFormat(String format) {
        Set<String> drivers = Drivers.all().drivers();
        if (!drivers.contains(format)) {
            throw new UsageError("unknown format '%s'; the formats are %s"
                    .formatted(format, String.join(", ", new TreeSet<>(drivers))));
        }
    }
}
